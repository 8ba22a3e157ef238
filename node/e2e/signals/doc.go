// Package signals stops a real process at each of its bucket requests; see "Signals" in .ci/DESIGN.md.
package signals
