// Package dashboards holds Kai's Grafana dashboards. The program in the generate directory writes them (make
// dashboards); it is a module of its own, so that Kai does not depend on Grafana's SDK.
package dashboards

import (
	"embed"
	"fmt"
)

//go:embed *.json
var generated embed.FS

// All returns the dashboards by the names of their files.
func All() (map[string][]byte, error) {
	entries, err := generated.ReadDir(".")
	if err != nil {
		return nil, fmt.Errorf("dashboards: %w", err)
	}
	files := map[string][]byte{}
	for _, entry := range entries {
		if files[entry.Name()], err = generated.ReadFile(entry.Name()); err != nil {
			return nil, fmt.Errorf("dashboards: %w", err)
		}
	}
	return files, nil
}
