package memcache

// Rule named a safety rule that tests could turn off.
//
// Deprecated: A Rule has no effect.
type Rule uint8

// The rules that tests could turn off.
//
// Deprecated: A Rule has no effect.
const (
	RuleNoreplyAlone Rule = 1 << iota
	RuleSameCommand
	RuleStrict
)
