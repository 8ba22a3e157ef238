// Package mutant guards the switches that turn safety rules off. The simulator uses them to show that it detects
// each violation. They take effect only with the build tag "mutants"; other builds compile them out.
package mutant

// Disables reports whether the bit set without turns rule off in this build.
func Disables[R ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~uint | ~int](without, rule R) bool {
	return Enabled && without&rule != 0
}
