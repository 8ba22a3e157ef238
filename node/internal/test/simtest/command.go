package simtest

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// settings are the variables that select what the simulators' tests play.
var settings = []string{"LARGE", "SEED", "SEEDS", "FOR", "ONLY", "SIZE", "STEP", "STRIDE", "DAYS"}

// printsCommand has each running test that has used Run or Command. The value is true if the test prints its own.
var printsCommand sync.Map

// Command returns the shell command that replays the test from the repository's root. env lists settings such as
// "SEED=17", which replace those of this process. The test must print the command: Run then does not.
func Command(t *testing.T, env ...string) string {
	logCommandOnFailure(t)
	printsCommand.Store(t, true)
	return command(t, env)
}

func logCommandOnFailure(t *testing.T) {
	t.Helper()
	if _, known := printsCommand.LoadOrStore(t, false); known {
		return
	}
	t.Cleanup(func() {
		t.Helper()
		own, _ := printsCommand.LoadAndDelete(t)
		if t.Failed() && own == false {
			t.Log(replayNote(t))
		}
	})
}

func replayNote(t *testing.T) string {
	if !Replays() {
		return "this run used the stock runtime, and may not repeat; try: " + command(t, nil)
	}
	return "replay: " + command(t, nil)
}

func command(t *testing.T, env []string) string {
	var words []string
	for _, name := range settings {
		replaced := slices.ContainsFunc(env, func(setting string) bool {
			return strings.HasPrefix(setting, name+"=") || name == "FOR" && strings.HasPrefix(setting, "SEEDS=")
		})
		if value := inherited[name]; value != "" && !replaced {
			words = append(words, name+"="+quote(value))
		}
	}
	for _, setting := range env {
		name, value, _ := strings.Cut(setting, "=")
		words = append(words, name+"="+quote(value))
	}
	levels := strings.Split(t.Name(), "/")
	for i, level := range levels {
		levels[i] = "^" + regexp.QuoteMeta(level) + "$"
	}
	return strings.Join(append(words, ".dev/simtest", directory, "-v", "-run", quote(strings.Join(levels, "/"))), " ")
}

// inherited and directory are read once, at the start. Both simulators, and all tests of mutants, are below node.
var inherited, directory = func() (map[string]string, string) {
	values := map[string]string{}
	for _, name := range settings {
		values[name] = os.Getenv(name)
	}
	dir, _ := os.Getwd() // without it, the command names no package
	return values, "." + dir[max(strings.LastIndex(dir, "/node/"), 0):]
}()

var plainWord = regexp.MustCompile(`^[\w.,/-]+$`)

func quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
