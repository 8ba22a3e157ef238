package repair

// Rule named a safety rule that tests could turn off.
//
// Deprecated: A Rule has no effect.
type Rule uint8

// The rules that tests could turn off.
//
// Deprecated: A Rule has no effect.
const (
	RulePurgeAll Rule = 1 << iota
	RuleMerge
)
