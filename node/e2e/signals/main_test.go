//go:build linux && (amd64 || arm64)

package signals

import (
	"os"
	"testing"

	"kai/node/internal/test/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
