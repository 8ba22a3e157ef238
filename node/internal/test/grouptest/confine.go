package grouptest

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	// metadataAddress matches the link-local network, and the metadata service's other address and name.
	metadataAddress = regexp.MustCompile(`(?i)169\.254\.|fd00:ec2:|//instance-data`)
	// absolutePath matches a path in a directory of the system, with the character before it.
	absolutePath = regexp.MustCompile(
		`(^|[^\w/.])(/(?:bin|boot|dev|etc|home|lib|lib64|mnt|opt|proc|root|run|sbin|srv|sys|tmp|usr|var)\b[\w/.@+-]*)`)
	// sharedPaths are the only such paths that an instance shares with this machine.
	sharedPaths = []string{"/bin/bash", "/dev/null", "/dev/stdin", "/dev/stdout", "/dev/stderr", "/proc/meminfo"}
)

// confine rewrites a script to use the metadata service at a URL, and the system's directories under root. Paths in the
// test's own directory stay. It guards against mistakes in the project's scripts, and is no sandbox.
func confine(script, metadata, root, own string) (confined string, err error) {
	script = strings.ReplaceAll(script, "http://169.254.169.254", metadata)
	if found := metadataAddress.FindString(script); found != "" {
		return "", fmt.Errorf("the script is not run, because %q remains after the metadata URL was rewritten; "+
			"write that URL in full, with its scheme", found)
	}
	confined = absolutePath.ReplaceAllStringFunc(script, func(match string) string {
		parts := absolutePath.FindStringSubmatch(match)
		before, name := parts[1], parts[2]
		if strings.Contains(name, "..") {
			err = fmt.Errorf("the script is not run, because %s may leave the instance; write %s",
				name, path.Clean(name))
		}
		if slices.Contains(sharedPaths, name) || strings.HasPrefix(name, own+"/") {
			return match
		}
		return before + root + name
	})
	if err != nil {
		return "", err
	}
	return confined, nil
}
