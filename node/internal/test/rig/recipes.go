//go:build linux

package rig

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// UserDataOf returns the template of the AWS user data at a commit, or in the working tree if that is empty.
func UserDataOf(t *testing.T, commit string) string {
	t.Helper()
	const path = "terraform/aws/user-data.sh.tftpl"
	text, err := os.ReadFile("../../" + path)
	if commit != "" {
		text, err = exec.Command("git", "show", commit+":"+path).Output()
	}
	if err != nil {
		t.Fatalf("cannot read %s at %q: %v; a shallow clone needs git fetch --unshallow", path, commit, err)
	}
	return string(text)
}

// Laravel returns Laravel with the manual's recipe. It uses the binary protocol when it has a password.
func Laravel(t *testing.T) []Library {
	recipe := "RECIPE=" + SavedRecipe(t, Printed(t, "clients.md", "php"))
	probe := []string{"env", recipe, "php", "clients/laravel_probe.php"}
	return []Library{
		{Name: "Laravel", Protocol: "text", Command: append(probe, "text")},
		{Name: "Laravel", Protocol: "binary", Command: append(probe, "binary"), Quiet: "get multi"},
	}
}

// SavedRecipe returns the path of a new file with the text.
func SavedRecipe(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "recipe")
	ReplaceFile(t, path, text)
	return path
}

// Printed returns the only code block of a language on a page of the manual.
func Printed(t *testing.T, page, language string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs", page))
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?ms)^ *```"+language+"\n(.*?)^ *```$").FindAllSubmatch(text, -1)
	if len(blocks) != 1 {
		t.Fatalf("%s has %d blocks of %s, want 1", page, len(blocks), language)
	}
	return string(blocks[0][1])
}

// StartServer runs a command until the test ends, and waits until it listens on addr.
func StartServer(t *testing.T, addr string, command ...string) {
	t.Helper()
	var output strings.Builder
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the context has killed it
		if text := output.String(); t.Failed() {
			t.Logf("---- output of %s\n%s", command[0], text[max(0, len(text)-3000):])
		}
	})
	Eventually(t, Slow, command[0]+" listens", func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
