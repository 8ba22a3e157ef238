package membership

// SkipGathering was a switch for simulations.
//
// Deprecated: SkipGathering has no effect.
func (o *Options) SkipGathering() {}

// SlowGossip was a switch for simulations.
//
// Deprecated: SlowGossip has no effect.
func (o *Options) SlowGossip(factor int) {}
