//go:build linux

package e2e

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/rig"
)

// onTerminal starts and stops a node whose output goes to a terminal, and returns that output.
func onTerminal(t *testing.T, c *cluster, env ...string) string {
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	c.Check(err)
	defer func() { _ = screen.Close() }()
	c.Check(unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	c.Check(err)
	n := c.Nodes[0]
	n.Wrap = []string{"sh", "-c", fmt.Sprintf(`exec "$@" >/dev/pts/%d 2>&1`, number), "sh"}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	c.Check(err)
	shown := make(chan []byte)
	go func() {
		all, _ := io.ReadAll(screen) // it ends with an error once the terminal is closed
		shown <- all
	}()
	startAlone(t, n, env...)
	c.Check(n.End(unix.SIGINT, rig.Slow))
	c.Check(terminal.Close())
	return string(<-shown)
}

func TestGreeting(t *testing.T) {
	const text, routine = "KAI_LOG_FORMAT=text", "node started"
	for _, test := range []struct {
		name        string
		env         []string
		shows, hide []string
	}{
		{"a person", []string{text}, []string{"(new and empty)", "without a backup", "Kai has stopped."},
			[]string{"starting an empty cluster", "not backed up"}},
		{"a real warning", []string{text, "KAI_QUORUM=2:2:2"}, []string{"check this setting", "Kai has stopped."}, nil},
		{"a chosen level", []string{text, "KAI_LOG_LEVEL=info"},
			[]string{routine, "not backed up"}, []string{"Kai has"}},
		{"JSON", nil, []string{routine, "starting an empty cluster", "not backed up"}, []string{"Kai has"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			shown := onTerminal(t, prepare(t, 1, "KAI_PARTITIONS=16"), test.env...)
			for _, want := range test.shows {
				if !strings.Contains(shown, want) {
					t.Errorf("the output lacks %q:\n%s", want, shown)
				}
			}
			for _, unwanted := range test.hide {
				if strings.Contains(shown, unwanted) {
					t.Errorf("the output has %q:\n%s", unwanted, shown)
				}
			}
		})
	}
}
