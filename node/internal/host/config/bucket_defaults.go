package config

import (
	"maps"
	"time"
)

// defaultContinuous is KAI_BACKUP_CONTINUOUS for a node with a bucket.
const defaultContinuous = 5 * time.Second

// WithBucketDefaults returns c with continuous backup and hibernation turned on, if it has a bucket and they were not
// chosen. Load applies it. Applying it again follows a bucket that a program has added or removed since.
func (c Config) WithBucketDefaults() Config {
	sources := map[string]string{}
	maps.Copy(sources, c.sources)
	hasBucket := c.BackupURL != ""
	follow(sources, "KAI_HIBERNATE", &c.Hibernate, true, hasBucket)
	follow(sources, "KAI_BACKUP_CONTINUOUS", &c.BackupContinuous, defaultContinuous, hasBucket && c.BackupInterval > 0)
	c.sources = sources
	return c
}

// follow sets a setting that nobody has chosen to on while that is possible. A derived setting that is off was turned
// off by a program, and stays so.
func follow[T comparable](sources map[string]string, variable string, setting *T, on T, possible bool) {
	var off T
	switch source := sources[variable]; {
	case possible && source == "" && *setting == off:
		*setting, sources[variable] = on, sourceDerived
	case !possible && source == sourceDerived && *setting == on:
		*setting = off
		delete(sources, variable)
	}
}
