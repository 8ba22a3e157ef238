//go:build !simulator

package backup

import "cloud.google.com/go/storage"

// startGCSListing is the part of startAfter for Google Cloud Storage.
func startGCSListing(as func(any) bool, rest string) {
	var query *storage.Query
	if as(&query) {
		query.StartOffset = query.Prefix + rest
	}
}
