//go:build simulator

package invariant

// Enabled reports whether this build checks invariants.
const Enabled = true
