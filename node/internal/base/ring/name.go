package ring

import "strings"

// ValidName reports whether s is empty or is a cluster or zone name that is safe in gossip, file names and metrics.
func ValidName(s string) bool {
	return len(s) <= 64 && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-") == ""
}
