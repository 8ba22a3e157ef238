package quorum

import (
	"time"

	"kai/node/ring"
)

// Repaired reported the end of a repair pass to nearest reads.
//
// Deprecated: Repaired has no effect. KeepInTouch compares the replicas itself.
func (c *Coordinator) Repaired(p ring.Partition, at time.Time) {}

// Rule named a safety rule that tests could turn off.
//
// Deprecated: A Rule has no effect.
type Rule uint16

// The rules that tests could turn off.
//
// Deprecated: A Rule has no effect.
const (
	RuleWriteBack Rule = 1 << iota
	RuleDedupe
	RuleSeal
	RuleStickyNegative
	RulePrepare
	RuleUnknown
	RuleWideSums
	RuleWideOnce
	RuleOneWinner
	RuleOwnToken
	RuleLaterEra
	RuleFlushedAttempt
)
