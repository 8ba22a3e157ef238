//go:build simulator

package backup

// The simulators never list a bucket of Google's, and their build would have to compile its client a second time.
func startGCSListing(func(any) bool, string) {}
