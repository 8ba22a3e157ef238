package node

import "kai/node/internal/host/config"

// Config holds a node's settings; see docs/reference/configuration.md.
type Config = config.Config

// Load builds a Config from an environment. The error lists every invalid setting.
func Load(environ map[string]string) (Config, error) { return config.Load(environ) }
