//go:build !linux

package badgertable

import "os"

func openRandom(name string) (*os.File, error) { return os.Open(name) }

func touchPages([]byte) {}

func lockPages([]byte) bool { return false }
