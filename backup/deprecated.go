package backup

// WithoutInheritedPacks was a switch for simulations.
//
// Deprecated: WithoutInheritedPacks has no effect.
func WithoutInheritedPacks(*PruneOptions) {}

// WithoutBeginnings was a switch for simulations.
//
// Deprecated: WithoutBeginnings has no effect.
func WithoutBeginnings(*PruneOptions) {}
