//go:build !linux

package store

import "os"

func punchHole(*os.File, int64, int64) {}
