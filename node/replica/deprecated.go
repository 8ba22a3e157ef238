package replica

// Rule named a safety rule that tests could turn off.
//
// Deprecated: Rule has no effect.
type Rule uint8

// Deprecated: A Rule has no effect.
const (
	RulePurgeFence Rule = 1 << iota
	RuleClean
	RuleStoreEra
	RuleRefuseOldEra
	RuleSealEra
	RuleReachSum
	RuleLateRecords
)
