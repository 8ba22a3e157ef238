// Package invariant asserts the invariants of the design notes in simulator builds. Guard each check with Enabled, so
// that the compiler removes it from other builds.
package invariant

import "fmt"

// Violated receives each violation. The simulators replace it.
var Violated = func(message string) { panic(message) }

// Check reports a violation unless holds is true.
func Check(holds bool, format string, args ...any) {
	if !holds {
		Violated("invariant violated: " + fmt.Sprintf(format, args...))
	}
}
