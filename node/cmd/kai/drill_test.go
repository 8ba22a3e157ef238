package main

import (
	"context"
	"path/filepath"
	"testing"

	"kai/node"
)

func TestEveryPortOfADrillsNodeNeedsACredential(t *testing.T) {
	protected := map[string]bool{}
	a := app{run: func(_ context.Context, c node.Config, _ node.Options) error {
		for _, port := range c.Ports() {
			protected[port.Name] = port.Protected
		}
		return nil
	}}
	err := a.runOnLoopback(t.Context(), map[string]string{"KAI_DATA_DIR": filepath.Join(t.TempDir(), "data")}, nil)
	if err != nil || !protected["client"] || !protected["peer"] || !protected["gossip"] || !protected["admin"] {
		t.Errorf("protected: %v, error: %v", protected, err)
	}
}
