// Package trials plays random plans of workloads and faults against real processes; see "Trials" in .ci/DESIGN.md.
package trials
