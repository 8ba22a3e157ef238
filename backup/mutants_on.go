//go:build mutants

package backup

// mutants reports whether this build honors the switches that turn safety rules off.
const mutants = true
