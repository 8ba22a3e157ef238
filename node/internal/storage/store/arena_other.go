//go:build !linux

package store

// mapPages has none: the heap does.
func mapPages(*arena, int64) []byte { return nil }

func releasePages([]byte, int, int) {}
