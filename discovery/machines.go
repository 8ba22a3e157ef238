package discovery

import (
	"fmt"
	"strings"
)

// Machines returns a finder for only the cloud sources of a specification, or nil if it has none. Unlike a list or a
// name, a cloud knows which machines may be running: an answer without an error leaves none out. It includes those
// that are stopping, suspended or in an unknown state.
func Machines(spec string) (Finder, error) {
	var clouds many
	for _, one := range split(spec) {
		if scheme, _, _ := strings.Cut(one, ":"); scheme != "aws" && scheme != "gce" {
			continue
		}
		f, err := parseOne(one, lookup{})
		if err != nil {
			return nil, fmt.Errorf("discovery %q: %w", one, err)
		}
		switch f := f.(type) {
		case *ec2:
			f.complete = true
		case *gce:
			f.complete = true
		}
		clouds = append(clouds, f)
	}
	if clouds == nil {
		return nil, nil
	}
	return clouds, nil
}
