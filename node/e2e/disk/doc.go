// Package disk sweeps disk faults over real processes; see "Disk faults" in .ci/DESIGN.md.
package disk
