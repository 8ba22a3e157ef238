//go:build !linux

package store

import "runtime"

// loadPages reads mapped pages by touching them.
func loadPages(pages []byte) { runtime.KeepAlive(string(pages)) }

func touchPages([]byte) {}

func lockPages([]byte) bool { return false }
