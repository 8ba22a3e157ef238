//go:build linux

package e2e

import (
	"os"
	"testing"

	"kai/node/internal/test/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
