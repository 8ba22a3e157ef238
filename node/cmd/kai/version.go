package main

import "runtime/debug"

// unstamped is the version of a build whose linker flags did not set one.
const unstamped = "dev"

// buildVersion returns the version that the linker stamped. For a plain go build or go install, it returns the commit
// that the go command recorded.
func buildVersion(stamped string) string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return stamped
	}
	return versionFrom(stamped, info.Settings)
}

func versionFrom(stamped string, settings []debug.BuildSetting) string {
	var commit, suffix string
	for _, s := range settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value[:min(len(s.Value), 12)]
		case s.Key == "vcs.modified" && s.Value == "true":
			suffix = "-dirty"
		}
	}
	if stamped != unstamped || commit == "" {
		return stamped
	}
	return commit + suffix
}
