package config

import "maps"

// defaultCacheBytes is the envDefault of CacheBytes.
const defaultCacheBytes = 256 << 20

// CacheIsSet reports whether the cache size was chosen. If not, it follows the memory budget.
func (c Config) CacheIsSet() bool {
	return c.sources["KAI_CACHE_BYTES"] == sourceEnv || c.CacheBytes != defaultCacheBytes
}

// WithMemory returns c with the memory limit and the cache size that are in effect.
func (c Config) WithMemory(limit, cache Bytes) Config {
	sources := map[string]string{}
	maps.Copy(sources, c.sources)
	if c.MemoryLimit != limit {
		sources["KAI_MEMORY_LIMIT"] = sourceDerived
	}
	if c.CacheBytes != cache {
		sources["KAI_CACHE_BYTES"] = sourceDerived
	}
	c.MemoryLimit, c.CacheBytes, c.sources = limit, cache, sources
	return c
}
