//go:build mutants

package backup

// mutants reports whether this build honors the switches that turn safety rules off.
const mutants = true

// WithoutInheritedPacks makes a prune overlook the packs of partitions that reuse those of an earlier generation.
func WithoutInheritedPacks(o *PruneOptions) { o.without |= keepInheritedPacks }

// WithoutBeginnings makes a prune overlook the snapshots and tails that generations start from.
func WithoutBeginnings(o *PruneOptions) { o.without |= keepBeginnings }

// WithLimitedMetadata makes requests for metadata wait for the rate limits.
func WithLimitedMetadata(b *Bucket) { b.limitsMetadata = true }
