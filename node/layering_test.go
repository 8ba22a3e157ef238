package node

import (
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

// anything allows every package except commands, the simulator, test helpers and telemetry.
const anything = "*"

// allowedImports lists each package and the Kai packages that its non-test code may import, by their last path element.
var allowedImports = map[string]string{
	"backup": "record", "backup/buckettest": "", "discovery": "", "discovery/cloudtest": "",
	"telemetry": "", "telemetry/example": "", "telemetry/dashboards": "", "terraform": "", "docs": "",

	"node/clock": "", "node/console": "api secure", "node/rawio": "", "node/record": "", "node/ring": "",
	"node/durable":    "",
	"node/message":    "record ring",
	"node/memcache":   "beat caller histogram rawio record secure session users",
	"node/membership": "lograte ring secure",
	"node/store":      "badgertable beat basefile bitflip damage invariant limits lograte message rawio record ring",
	"node/flight":     "caller clock message record ring",
	"node/peer":       "clock lograte message rawio record ring secure",
	"node/replica":    "basefile clock confirmed damage decision deprecated invariant message receipt record ring",
	"node/quorum": "caller clock confirmed deprecated flight invariant message pace receipt record replicas ring " +
		"session",
	"node/placement": "beat basefile decision flight invariant message record replicas ring",
	"node/repair":    "beat damage flight message record replicas ring",

	"node/internal/badgertable": "basefile bitflip limits lograte record",

	"node/internal/amount":    "",
	"node/internal/basefile":  "record ring",
	"node/internal/confirmed": "clock message record ring",
	"node/internal/damage":    "message record ring",
	"node/internal/decision":  "record ring",
	"node/internal/bitflip":   "",
	"node/internal/beat":      "",
	"node/internal/cgroup":    "",
	"node/internal/grouptest": "",
	"node/internal/histogram": "",
	"node/internal/lograte":   "",
	"node/internal/receipt":   "record",
	"node/internal/pace":      "ring",
	"node/internal/session":   "caller record",
	"node/internal/replicas":  "message record ring",

	"node/internal/caller": "", "node/internal/oneline": "", "node/internal/ops/api": "",
	"node/internal/host/limits": "beat", "node/internal/packaging": "", "node/internal/prove": "",
	"node/internal/mutant": "simtest", "node/internal/simtest": "invariant",
	"node/internal/invariant": "", "node/internal/deprecated": "",
	"node/internal/cli/progress": "", "node/internal/reference": "", "node/internal/testwait": "",
	"node/internal/security/secure": "", "node/internal/security/secure/securetest": "",
	"node/internal/security/users": "amount api record secure",
	"node/internal/security/proxy": "secure",
	"node/internal/ops/admin": "lifecycle api cluster console memcache query replicas ring store " +
		"slow timekeeper topology",
	"node/internal/data/admission":      "quorum record session",
	"node/internal/bucket/archive":      "generation backup api flight message oneline placement record replica ring",
	"node/internal/cli/backupctl":       "archive backup catalog cluster console continuous datactl generation lost offline oneline progress record replicas ring source",
	"node/internal/bucket/bootstrap":    "api backup basefile cluster flight message placement rebuild record replica replicas ring store source",
	"node/internal/data/cluster":        "message placement quorum ring",
	"node/internal/host/config":         "amount datadir discovery memcache ring secure users",
	"node/internal/cli/datactl":         "moveplan oneline placement record",
	"node/internal/host/datadir":        "discovery membership ring store",
	"node/internal/lifecycle/departure": "discovery",
	"node/internal/lifecycle/drain":     "beat backup cluster api generation message query replicas ring",
	"node/internal/ops/health":          "beat api cluster histogram lifecycle memcache oneline query replicas ring",
	"node/internal/data/keyspace":       "beat api cluster flight hotkeys lifecycle memcache message quorum record replicas ring session",
	"node/internal/ops/hotkeys":         "beat record",
	"node/internal/ops/inspect":         "cluster api hotkeys message query record replicas ring",
	"node/internal/bucket/catalog":      "api archive backup cluster continuous generation oneline record ring",
	"node/internal/data/mesh":           "cluster api message peer quorum ring",
	"node/internal/data/quota":          "cluster query record ring secure users",
	"node/internal/data/slow":           "beat clock cluster pace query ring",
	"node/internal/ops/query":           "cluster message replicas ring",
	"node/internal/security/trust":      "config secure",
	"node/internal/data/timekeeper":     "beat clock query ring",
	"node/internal/data/upgrade":        "beat cluster ring",
	"node/internal/bucket/rebuild":      "backup generation message record ring source",
	"node/internal/bucket/source":       "backup record ring",
	"node/internal/lifecycle/resume":    "cluster generation membership replicas ring",
	"node/internal/lifecycle/seal":      "lifecycle cluster api ring",
	"node/internal/data/topology":       "beat cluster api damage decision message placement quorum record replica replicas ring",
	"node/internal/bucket/continuous":   "archive backup cluster api message rebuild record replicas ring source",
	"node/internal/ops/observe": "admission query limits " +
		"cluster api datadir flight membership memcache message peer placement quorum " +
		"record repair replica ring store",

	"node/internal/lifecycle":      "beat api cluster ring store topology",
	"node/internal/lifecycle/idle": "cluster record session",

	"node/internal/bucket/generation":  "backup cluster membership ring source",
	"node/internal/bucket/lost":        "archive backup bootstrap catalog cluster continuous generation record ring",
	"node/internal/lifecycle/recovery": "api backup cluster generation lost placement record replicas ring",

	"node/internal/cli/bundle":      "console membership oneline",
	"node/internal/cli/adminclient": "config console secure",
	"node/internal/host/systemd":    "",
	"node/internal/cli/offline": "bootstrap cluster datadir membership placement progress record replica replicas " +
		"ring store",
	"node/internal/cli/moveplan": "",
	"node/internal/cli/kube":     "",
	"node/internal/cli/demo":     "console",

	"node":                        anything,
	"node/internal/member":        anything,
	"node/nodetest":               anything,
	"node/internal/fleet":         anything + " history simbucket simnet",
	"node/internal/fleet/history": "", "node/internal/fleet/simbucket": "", "node/internal/fleet/simnet": "",
	"node/e2e":          anything,
	"node/cmd/kai":      anything + " telemetry",
	"node/cmd/kaibench": anything,
	"node/cmd/kaistudy": anything,
	"node/cmd/kaifloor": "rawio ring",
}

// cliDir holds the packages that run on an operator's machine.
const cliDir = "node/internal/cli/"

func isCommand(name string) bool {
	return strings.HasPrefix(name, cliDir) || strings.HasPrefix(name, "node/cmd/") ||
		name == "node/internal/fleet" // it plays the operator
}

// mayImportBadger makes one exception. Base files share Badger's file format, and take from Badger the pure functions
// that encode an index and a filter.
func mayImportBadger(name, imported string) bool {
	const badger = "github.com/dgraph-io/badger/v4"
	return name == "node/internal/badgertable" ||
		name == "node/internal/basefile" && (imported == badger+"/fb" || imported == badger+"/y")
}

func TestImportsPointDownward(t *testing.T) {
	out, err := exec.CommandContext(t.Context(),
		"go", "list", "-e", "-f", `{{.ImportPath}} {{join .Imports " "}}`, "kai/...").Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list printed %q: %v", out, err)
	}
	restricted := []string{"telemetry", "nodetest", "e2e", "testwait", "reference", "securetest", "fleet",
		"mutant", "simtest", "grouptest"}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		name := strings.TrimPrefix(fields[0], "kai/")
		list, known := allowedImports[name]
		if !known {
			t.Errorf("%s is new: add it to allowedImports, and to node/DESIGN.md or docs/architecture.md", name)
			continue
		}
		allowed := append(strings.Fields(list), "durable") // every package that writes a file needs it
		for _, imported := range fields[1:] {
			if imported == "github.com/caarlos0/env/v11" && name != "node/internal/host/config" {
				t.Errorf("%s parses the environment; only package config may", name)
			}
			if strings.HasPrefix(imported, "github.com/dgraph-io/") && !mayImportBadger(name, imported) {
				t.Errorf("%s imports %s; only package badgertable may know Badger", name, imported)
			}
			base := path.Base(imported)
			ok := slices.Contains(allowed, base) || slices.Contains(allowed, anything) && !slices.Contains(restricted, base)
			if strings.HasPrefix(imported, "kai/"+cliDir) && !isCommand(name) {
				t.Errorf("%s imports %s, which is only for commands: move what a node needs out of it", name, imported)
			}
			if strings.HasPrefix(name, "node/internal/bucket/") && strings.Contains(imported, "/internal/lifecycle") {
				t.Errorf("%s imports %s, but the lifecycle lies above the bucket", name, imported)
			}
			if strings.HasPrefix(imported, "kai/") && !ok {
				t.Errorf("%s imports %s, but may import only %q", name, imported, allowed)
			}
		}
	}
}
