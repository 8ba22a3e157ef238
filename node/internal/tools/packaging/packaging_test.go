package main

import (
	"os/exec"
	"strings"
	"testing"
	"time"
)

func TestDebVersionsAscend(t *testing.T) {
	_, noDpkg := exec.LookPath("dpkg")
	previous := ""
	for i, c := range []struct{ described, want string }{
		{"f107fea", "0~git20260101000000.f107fea"},
		{"1234567-dirty", "0~git20260101000001.1234567.dirty"},
		{"v1", "1"},
		{"v1.2.0-rc1", "1.2.0~rc1"},
		{"v1.2.0-rc1-3-gabc1234", "1.2.0~rc1+3.gabc1234"},
		{"v1.2.0", "1.2.0"},
		{"v1.2.0-9-gfff1234", "1.2.0+9.gfff1234"},
		{"v1.2.0-10-gabc1234-dirty", "1.2.0+10.gabc1234.dirty"},
		{"1.10.0", "1.10.0"},
	} {
		got := release{c.described, time.Date(2026, 1, 1, 0, 0, i, 0, time.UTC)}.debVersion()
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.described, got, c.want)
		}
		if noDpkg == nil && exec.Command("dpkg", "--compare-versions", previous, "lt", got).Run() != nil {
			t.Errorf("dpkg does not sort %s below %s", previous, got)
		}
		previous = got
	}
}

func TestInvalidArgumentsNameTheFix(t *testing.T) {
	for _, c := range []struct{ version, platforms, want string }{
		{"v1", "linux/amd64, macos/arm64", "darwin/arm64"},
		{"v1", "", "choose from"},
		{"release/1", "linux/amd64", "VERSION"},
	} {
		if err := run(c.version, c.platforms, t.TempDir(), false); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
