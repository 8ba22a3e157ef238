package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"kai/node/internal/cli/systemd"
)

// The Debian package's paths, as in its kai.service.
const (
	packagedProgram  = "/usr/bin/kai"
	packagedSettings = "/etc/kai/kai.env"
	packagedDataDir  = "/var/lib/kai"
)

const settingsFileAnnotation = "settings-file"

// useSettingsFile marks a command that inspects or contacts a node. Commands that run a node never read the file:
// systemd passes it to the service, and a node that is started by hand must not take the service's data and ports.
func useSettingsFile(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[settingsFileAnnotation] = "true"
}

func readsSettingsFile(cmd *cobra.Command) bool { return cmd.Annotations[settingsFileAnnotation] != "" }

// settingsFile returns the path of the file that cmd reads, or "". Only the package's own program reads it, so that a
// build in a checkout, or a test, never acts on the machine's cluster.
func (a app) settingsFile(cmd *cobra.Command) string {
	root, packaged := strings.CutSuffix(a.executable, packagedProgram) // root is empty unless dpkg had --root
	if !packaged || !readsSettingsFile(cmd) {
		return ""
	}
	if _, err := os.Lstat(root + packagedSettings); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return root + packagedSettings
}

// loadSettingsFile adds the service's variables to a.environ, except those that the caller has set.
func (a app) loadSettingsFile(cmd *cobra.Command) error {
	path := a.settingsFile(cmd)
	if path == "" {
		return nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return a.unreadableSettings(path, err)
	}
	fromFile, warnings, err := systemd.ParseEnvironment(string(text))
	if err != nil {
		return failed{exitUsage, fmt.Errorf("%s: %w", path, err)}
	}
	for _, warning := range warnings {
		_, _ = fmt.Fprintf(a.stderr, "warning: %s: %s\n", path, warning)
	}
	service := map[string]string{"KAI_DATA_DIR": packagedDataDir}
	maps.Copy(service, fromFile)
	maps.DeleteFunc(service, func(name, _ string) bool { return overridden(name, a.environ) })
	for name, value := range service {
		a.environ[name] = value
		if strings.HasPrefix(name, "KAI_") {
			continue
		}
		if err := a.setenv(name, value); err != nil { // the clouds' libraries read the environment of the process
			return failed{exitFailure, fmt.Errorf("%s: cannot set %s: %w", path, name, err)}
		}
	}
	return nil
}

// unreadableSettings handles the error of reading the file. Only root may read it, and other users can still run
// commands with settings of their own, so a lack of permission is only a warning.
func (a app) unreadableSettings(path string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return failed{exitUsage, fmt.Errorf("cannot read the node's settings: %w; repair or remove the file", err)}
	}
	_, _ = fmt.Fprintf(a.stderr, "warning: ignoring the node's settings, because this user may not read %s; "+
		"run the command with sudo to use them\n", path)
	return nil
}

// credentials lists the variables that make up one identity. A command must not mix the caller's with the node's.
var credentials = [][]string{
	{"KAI_ADMIN_TOKEN", "KAI_ADMIN_TOKEN_FILE", "KAI_ADMIN_READ_TOKEN", "KAI_ADMIN_READ_TOKEN_FILE"},
	{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE"},
}

// overridden reports whether environ sets a variable, even to nothing, or gives a value to one that takes its place.
func overridden(name string, environ map[string]string) bool {
	if _, set := environ[name]; set {
		return true
	}
	base := strings.TrimSuffix(name, "_FILE")
	alternatives := []string{base, base + "_FILE"}
	for _, group := range credentials {
		if slices.Contains(group, name) {
			alternatives = group
		}
	}
	return slices.ContainsFunc(alternatives, func(other string) bool { return environ[other] != "" })
}
