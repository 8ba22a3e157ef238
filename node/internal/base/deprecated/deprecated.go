// Package deprecated holds the types of released fields that no longer have an effect.
package deprecated

// Rule is the type of the Off fields in the options of quorum and replica.
type Rule uint64

// Has reports whether a rule is in force, which all are.
func (Rule) Has(Rule) bool { return true }
