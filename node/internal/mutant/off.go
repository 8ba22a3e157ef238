//go:build !mutants

package mutant

// Enabled reports whether this build honors the switches that turn safety rules off.
const Enabled = false
