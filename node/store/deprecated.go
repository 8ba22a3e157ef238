package store

// Rule named a safety rule that tests could turn off.
//
// Deprecated: Rule has no effect.
type Rule uint8

// Deprecated: A Rule has no effect.
const (
	RuleSyncBlobs Rule = 1 << iota
	RuleMoveFirst
	RuleMoveCurrent
	RuleAwaitReaders
)
