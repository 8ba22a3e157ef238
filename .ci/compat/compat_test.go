package main

import (
	"go/types"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// edit changes a fixture. want is part of the break that must be reported, or empty for a compatible change.
type edit struct{ from, to, want string }

// checkEdits requires that the fixture passes as it is, and that each edit has its expected result.
func checkEdits(t *testing.T, fixture string, check func(text string) result, edits ...edit) {
	t.Helper()
	for _, e := range append(edits, edit{}) {
		if !strings.Contains(fixture, e.from) {
			t.Fatalf("the fixture does not contain %q", e.from)
		}
		var out strings.Builder
		err := report(&out, "", []result{check(strings.ReplaceAll(fixture, e.from, e.to))})
		if (err != nil) != (e.want != "") || !strings.Contains(out.String(), e.want) {
			t.Errorf("%q changed to %q: want %q, got:\n%s", e.from, e.to, e.want, &out)
		}
	}
}

func collect(t *testing.T, text string, add func(facts, string) error) facts {
	t.Helper()
	f := facts{}
	if err := add(f, text); err != nil {
		t.Fatal(err)
	}
	return f
}

func checkFacts(t *testing.T, fixture string, add func(facts, string) error, edits ...edit) {
	t.Helper()
	checkEdits(t, fixture, func(text string) result {
		return compare("", collect(t, fixture, add), collect(t, text, add))
	}, edits...)
}

// load type-checks a module whose files each start with a line "-- path". Single quotes stand for backquotes.
func load(t *testing.T, text string) []*types.Package {
	t.Helper()
	dir, files := t.TempDir(), fstest.MapFS{"go.mod": {Data: []byte("module kai\ngo 1.27\n")}}
	for _, file := range strings.Split(text, "-- ")[1:] {
		name, content, _ := strings.Cut(file, "\n")
		files[name] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(content, "'", "`"))}
	}
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	all, err := loadPackages(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestJSONTypes(t *testing.T) {
	const console = `-- console/a.go
package console
type Status struct{ Nodes []node 'json:"nodes"' }
type node struct{ Slot int 'json:"slot"' }
`
	const output = ` struct{ Keys []string 'json:"keys,omitempty"' }`
	old := load(t, console+"-- cmd/a.go\npackage main\nfunc main() {}\ntype shown"+output)
	checkEdits(t, console+"-- internal/ctl/a.go\npackage ctl\ntype Result"+output,
		func(text string) result { return compareJSONTypes(old, load(t, text)) },
		edit{"Slot int", "Added bool; Renamed int64", ""},
		edit{`"slot"`, `"index"`, "Status.nodes[].slot: removed"},
		edit{"Slot int", "Slot string", "slot: changed"},
		edit{`"slot"`, `"slot,omitempty"`, "slot (always present): removed"},
		edit{`"keys,`, `"names,`, "shown.keys[]: removed"})
}

func TestJSONTypesMayMove(t *testing.T) {
	const status = "type Status struct{ Slot int 'json:\"slot\"' }\n"
	old := load(t, "-- internal/api/a.go\npackage api\n"+status+
		"-- node/a.go\npackage node\nimport \"kai/internal/api\"\ntype Status = api.Status\n")
	checkEdits(t, "-- console/a.go\npackage console\n"+status,
		func(text string) result { return compareJSONTypes(old, load(t, text)) },
		edit{`"slot"`, `"index"`, "kai/node.Status.slot: removed"})
}

func TestVariables(t *testing.T) {
	checkFacts(t, `[{"name": "KAI_MOVES", "default": "8", "value": "8", "meaning": "prose"}]`,
		func(f facts, text string) error {
			return f.addVariables(func(...string) ([]byte, error) { return []byte(text), nil })
		},
		edit{"prose", "reworded", ""},
		edit{"MOVES", "TRANSFERS", "KAI_MOVES: removed"},
		edit{"8", "4", "KAI_MOVES: changed"})
}

func TestCommands(t *testing.T) {
	checkFacts(t, "trace|Flags:\n  -n, --number int   prose (default 5)\n      --older        prose\n",
		func(f facts, text string) error {
			subcommand, help, _ := strings.Cut(text, "|")
			return f.addCommands(func(args ...string) ([]byte, error) {
				answers := map[string]string{"__completeNoDesc ": subcommand + "\n:4\n", "trace --help": help}
				return []byte(answers[strings.Join(args, " ")]), nil
			})
		},
		edit{"prose", "reworded (at length)", ""},
		edit{"trace", "requests", "kai trace: removed"},
		edit{"--older", "--older[=true|false]", ""},
		edit{"--older", "--force", "kai trace --older: removed"},
		edit{"-n,", "   ", "kai trace -n: removed"},
		edit{"int", "duration", "--number: changed"},
		edit{"5", "6", "--number: changed"})
}

func TestRoutes(t *testing.T) {
	checkFacts(t, `GET /api/status|[{"cluster": {"id": 1}, "error": ""}]`,
		func(f facts, text string) error {
			pattern, body, _ := strings.Cut(text, "|")
			mux := http.NewServeMux()
			mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
			server := httptest.NewServer(mux)
			defer server.Close()
			optional := map[string]bool{"error": true}
			return f.addRoute(t.Context(), server.Listener.Addr().String(), "GET /api/status", optional)
		},
		edit{"error", "added", ""},
		edit{"status", "state", "404"},
		edit{"GET", "POST", "405"},
		edit{"id", "uuid", "[].cluster.id: removed"})
}

func TestMetricsAndStats(t *testing.T) {
	checkFacts(t, "# TYPE kai_nodes gauge\nkai_nodes{state=\"dead\"} 1\nSTAT kai_gets 1\r\n",
		func(f facts, text string) error {
			f.addMetrics(text)
			f.addStats("stats", text)
			return nil
		},
		edit{"1", "2", ""},
		edit{"nodes", "members", "kai_nodes: removed"},
		edit{"gauge", "counter", "kai_nodes: changed"},
		edit{"state", "status", "kai_nodes{state}: removed"},
		edit{"dead", "down", `{state="dead"}: removed`},
		edit{"gets", "reads", "stats kai_gets: removed"})
}

func TestReplies(t *testing.T) {
	checkFacts(t, "CLIENT_ERROR prose\r\n",
		func(f facts, text string) error { f.addReply("flush_all", text); return nil },
		edit{"prose", "reworded", ""},
		edit{"CLIENT", "SERVER", "flush_all: changed"})
}

func TestTerraform(t *testing.T) {
	const module = `variable "image" { type = string }
variable "disk" {
  type    = object({ size = optional(number, 50) })
  default = {}
}
output "endpoint" { value = 1 }
# more
`
	add := func(f facts, text string) error {
		return f.addTerraform(fstest.MapFS{"terraform/aws/main.tf": {Data: []byte(text)}})
	}
	checkEdits(t, module,
		func(text string) result { return compareTerraform(collect(t, module, add), collect(t, text, add)) },
		edit{"# more", `variable "zone" { default = null }`, ""},
		edit{"size =", "keep = optional(object({ days = number })), size =", ""},
		edit{"# more", `variable "zone" {}`, "var.zone: added without a default"},
		edit{"size =", "keep = bool, size =", "var.disk.keep: added without a default"},
		edit{"image", "container", "var.image: removed"},
		edit{"string", "list(string)", "var.image: changed"},
		edit{"50", "20", "var.disk.size (default): changed"},
		edit{"default = {}", "", "var.disk (default): removed"},
		edit{"endpoint", "address", "output endpoint: removed"})
}

func TestReport(t *testing.T) {
	const accepted = "# reason\na: removed\n"
	if err := report(io.Discard, accepted, []result{compare("", facts{"a": ""}, nil)}); err != nil {
		t.Errorf("an accepted difference fails: %v", err)
	}
	if report(io.Discard, "# header\n\na: removed\n", []result{compare("", facts{"a": ""}, nil)}) == nil {
		t.Error("an accepted line without a reason passes")
	}
	if report(io.Discard, accepted, nil) == nil {
		t.Error("an obsolete accepted line passes")
	}
	if report(io.Discard, "", []result{compare("", nil, nil)}) == nil {
		t.Error("a check that compared nothing passes")
	}
}
