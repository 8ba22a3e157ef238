package simtest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// otherProcess is set in the process that CompareProcesses starts.
const otherProcess = "KAI_TEST_OTHER_PROCESS"

// CompareProcesses checks that n runs replay. play returns a one-line summary of run i. The top-level test t runs
// at the same time in another process, which plays the runs in reverse order and collects garbage more often.
func CompareProcesses(t *testing.T, n int, play func(i int) string) {
	t.Helper()
	if !Replays() {
		t.Skip("a seed does not replay on the stock runtime: use .dev/simtest")
	}
	line := func(i int) string { return fmt.Sprintf("run %d: %s\n", i, play(i)) }
	if os.Getenv(otherProcess) != "" {
		for i := range n {
			fmt.Print(line(n - 1 - i))
		}
		return
	}
	var theirs bytes.Buffer
	other := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$", "-test.timeout", "0")
	other.Env = append(os.Environ(), otherProcess+"=1", "GOGC=70")
	other.Stdout, other.Stderr = &theirs, &theirs
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	var ours []string
	for i := range n {
		ours = append(ours, line(i))
	}
	if err := other.Wait(); err != nil {
		t.Fatalf("the other process: %v\n%s", err, &theirs)
	}
	for _, line := range ours {
		if !strings.Contains(theirs.String(), line) {
			_, summary, _ := strings.Cut(theirs.String(), line[:strings.Index(line, ":")+1])
			summary, _, _ = strings.Cut(summary, "\n")
			t.Errorf("%sin the other process:%s", line, summary)
		}
	}
}
