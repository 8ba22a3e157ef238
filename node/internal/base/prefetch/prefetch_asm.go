//go:build amd64 || arm64

package prefetch

import "unsafe"

// Line fetches the cache line at addr.
//
//go:noescape
func Line(addr unsafe.Pointer)

// Lines fetches three cache lines from addr, which hold a small entry.
//
//go:noescape
func Lines(addr unsafe.Pointer)
