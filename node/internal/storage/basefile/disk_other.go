//go:build !linux

package basefile

func noReadAhead(int) {}
