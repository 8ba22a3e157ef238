package backupctl

import "kai/node/internal/bucket/catalog"

// NewFlushFinder is catalog.NewFlushFinder.
var NewFlushFinder = catalog.NewFlushFinder
