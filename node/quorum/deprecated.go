package quorum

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
