// Package deprecated holds the types of released fields that no longer have an effect.
package deprecated

// Rule is the type of the Off fields in the options of quorum and replica.
type Rule uint64
