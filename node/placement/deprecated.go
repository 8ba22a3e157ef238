package placement

// Rule named a safety rule that tests could turn off.
//
// Deprecated: Rule has no effect.
type Rule uint8

// Deprecated: a Rule has no effect.
const (
	RuleDecide Rule = 1 << iota
	RuleJoint
	RulePulled
	RuleLookLate
	RuleGeneration
	RuleStayers
	RuleCritical
	RuleReplace
)
