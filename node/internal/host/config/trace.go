package config

// TraceRatioIsSet reports whether KAI_TRACE_RATIO was chosen. An explicit 0 turns the default sample off.
func (c Config) TraceRatioIsSet() bool {
	return c.sources["KAI_TRACE_RATIO"] == sourceEnv || c.TraceRatio != 0
}
