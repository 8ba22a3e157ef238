package main

import (
	"runtime/debug"
	"testing"
)

func TestVersionNamesTheCommit(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	for _, c := range []struct{ stamped, revision, modified, want string }{
		{unstamped, commit, "false", "0123456789ab"},
		{unstamped, commit, "true", "0123456789ab-dirty"},
		{unstamped, "", "true", unstamped},
		{"v1.2.0", commit, "true", "v1.2.0"},
	} {
		settings := []debug.BuildSetting{{Key: "vcs.revision", Value: c.revision}, {Key: "vcs.modified", Value: c.modified}}
		if got := versionFrom(c.stamped, settings); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
