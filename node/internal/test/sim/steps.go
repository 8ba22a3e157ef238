package sim

import (
	"github.com/anishathalye/porcupine"
)

// maxSteps bounds the steps of the model in the check of one partition of a history. A limit in time would make the
// verdict depend on how busy the machine is.
const maxSteps = 200_000_000

// checkHistory checks the partitions of a history one after the other.
func checkHistory(m porcupine.Model, h []porcupine.Operation) porcupine.CheckResult {
	parts := [][]porcupine.Operation{h}
	if m.Partition != nil {
		parts = m.Partition(h)
	}
	verdict := porcupine.Ok
	for _, part := range parts {
		switch checkPartition(m, part) {
		case porcupine.Illegal:
			return porcupine.Illegal
		case porcupine.Unknown:
			verdict = porcupine.Unknown
		}
	}
	return verdict
}

func checkPartition(m porcupine.Model, h []porcupine.Operation) porcupine.CheckResult {
	step, steps := m.Step, 0
	m.Partition, m.StepContext = nil, nil
	m.Step = func(state, in, out any) (bool, any) {
		steps++
		if steps > maxSteps {
			return false, state // the search unwinds
		}
		return step(state, in, out)
	}
	switch {
	case porcupine.CheckOperations(m, h):
		return porcupine.Ok
	case steps > maxSteps:
		return porcupine.Unknown
	}
	return porcupine.Illegal
}
