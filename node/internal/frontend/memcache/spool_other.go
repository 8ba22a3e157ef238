//go:build !linux

package memcache

// punchHole does nothing here, so only closing the file frees its space.
func punchHole(spoolFile, int64, int64) {}
