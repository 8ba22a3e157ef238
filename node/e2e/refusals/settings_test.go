//go:build linux

package refusals

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"kai/node/internal/base/secure"
	"kai/node/internal/host/config"
	"kai/node/internal/host/trust"
)

// load does all that a node does with its settings before it opens the data directory, without a process. Its machine
// has no private address. Settings are separated by |, and later ones override earlier ones.
func load(settings string) error {
	environ := map[string]string{"KAI_DATA_DIR": filepath.Join(os.TempDir(), "kai-absent-"+rand.Text())}
	for setting := range strings.SplitSeq(settings, "|") {
		name, value, _ := strings.Cut(setting, "=")
		if environ[name] = value; value == "" {
			delete(environ, name)
		}
	}
	c, err := config.Load(environ)
	if err != nil {
		return err
	}
	if c, err = config.RestrictPeerPorts(c); err != nil {
		return err
	}
	if c, err = c.ResolveAdvertise(func() ([]netip.Addr, error) { return nil, nil }); err != nil {
		return err
	}
	var files secure.Watcher
	clients, err := c.ClientSecurity(&files)
	if err != nil {
		return err
	}
	if _, err := c.Credentials(&files, clients.Users); err != nil {
		return err
	}
	if c.AdminTLSCertFile != "" {
		if _, err := c.WatchAdminCertificate(); err != nil {
			return err
		}
	}
	_, err = trust.Load(c)
	return err
}

// correction is a refusal of settings, and for each remedy that it offers, the changes that this comes to.
type correction struct {
	says     phrases
	wrong    string
	remedies []string
}

func correct(want phrases, wrong string, remedies ...string) correction {
	return correction{want, wrong, remedies}
}

func follow(t *testing.T, all []correction) {
	t.Helper()
	for _, c := range all {
		err := load(c.wrong)
		if err == nil {
			t.Errorf("%s is accepted", c.wrong)
		} else if err := c.says.check(err.Error()); err != nil {
			t.Errorf("%s: %v", c.wrong, err)
		}
		for _, remedy := range c.remedies {
			if err := load(c.wrong + "|" + remedy); err != nil {
				t.Errorf("%s, corrected by %s: %v", c.wrong, remedy, err)
			}
		}
	}
}

// keygen returns what kai keygen and openssl rand -base64 32 print.
func keygen() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return base64.StdEncoding.EncodeToString(key)
}

// file returns the path of a new file with that text.
func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const (
	bucket     = "KAI_BACKUP_URL=s3://bucket"
	discovered = "KAI_DISCOVERY=static:127.0.0.1:11213"
)

func TestSettingsAreCorrected(t *testing.T) {
	const everywhere = "KAI_PEER_LISTEN=:11212|KAI_GOSSIP_LISTEN=:11213"
	const socket = "KAI_LISTEN=unix:/run/kai/kai.sock"
	dir, secret := t.TempDir(), "KAI_CLUSTER_SECRET="+keygen()
	follow(t, []correction{
		correct(says("there is no such variable", "did you mean KAI_QUORUM?"),
			"KAI_QUORM=3:2:2", "KAI_QUORM=|KAI_QUORUM=3:2:2"),
		correct(says("includes the assignment of another variable", "its own line"),
			"KAI_ZONE=a KAI_ADMIN_TOKEN=0123456789abcdef", "KAI_ZONE=a|KAI_ADMIN_TOKEN=0123456789abcdef"),
		correct(says("includes a trailing # comment"), "KAI_MOVES=4 # few", "KAI_MOVES=4"),
		correct(says("variable that was not expanded"), "KAI_MOVES=$MOVES", "KAI_MOVES=4"),
		correct(says("has a stray quote"), `KAI_MOVES="4`, "KAI_MOVES=4"),
		correct(says("is ambiguous", "remove it"), `KAI_DATA_DIR=`+dir+`/data"`, "KAI_DATA_DIR="+dir),
		correct(slices.Concat(says("the home directory for"), says("use an absolute path")),
			"KAI_DATA_DIR=~no-such-user/data", "KAI_DATA_DIR="+dir),

		correct(says("is not host:port"), "KAI_LISTEN=a:b:c", "KAI_LISTEN=127.0.0.1:11211", "KAI_LISTEN=:11211"),
		correct(says("the host is not an IP address"), "KAI_LISTEN=kai:1", "KAI_LISTEN=127.0.0.1:1"),
		correct(says("the port is not a number"), "KAI_LISTEN=:70000", "KAI_LISTEN=:65535", "KAI_LISTEN=:1"),
		correct(says("has more than one TCP address or Unix socket"), "KAI_LISTEN=:1,:2", "KAI_LISTEN=:1,unix:/run/k"),
		correct(says("the path of the socket has no directory"), "KAI_LISTEN=unix:k.sock", "KAI_LISTEN=unix:./k.sock"),
		correct(says("the path of the socket is too long", "at most 107 bytes"),
			"KAI_LISTEN=/"+strings.Repeat("k", 107), "KAI_LISTEN=/"+strings.Repeat("k", 106)),
		correct(says("an abstract socket has no permissions"), "KAI_LISTEN=unix:@a/k", socket),
		correct(says("includes a ~ that was not expanded"), "KAI_LISTEN=unix:~/k", socket),
		correct(says("names a directory; use the path of the socket"), "KAI_LISTEN=unix:/run/kai/", socket),
		correct(says("only KAI_LISTEN takes a Unix socket"), "KAI_ADMIN_LISTEN=unix:/run/k", "KAI_ADMIN_LISTEN=:11214"),
		correct(says("is not an octal mode"), "KAI_SOCKET_MODE=rw", "KAI_SOCKET_MODE=0777"),
		correct(says("does not let the node's own user connect"), "KAI_SOCKET_MODE=432", "KAI_SOCKET_MODE=0660"),
		correct(says("give each listener its own port"), "KAI_LISTEN=:11212", "KAI_LISTEN=:11211"),
		correct(says("are on different hosts"), "KAI_PEER_LISTEN=127.0.0.2:11212", "KAI_ADVERTISE=kai.internal"),
		correct(says("is on loopback, but", "use :11212, or put both on loopback"), "KAI_GOSSIP_LISTEN=:11213",
			"KAI_PEER_LISTEN=:11212|KAI_ADVERTISE=kai.internal|"+secret, "KAI_GOSSIP_LISTEN=127.0.0.1:11213"),
		correct(says("and none has a"), everywhere+"|"+secret, "KAI_ADVERTISE=kai.internal"),
		correct(slices.Concat(says("is needed beyond loopback"), says("If other nodes already run without")),
			everywhere+"|KAI_ADVERTISE=kai.internal|"+discovered,
			secret, secret+"|KAI_CLUSTER_TLS_MODE=accept", "KAI_CLUSTER_TLS_MODE=off"),
		correct(says("is not a host that other nodes can connect to", "without a port"),
			"KAI_ADVERTISE=kai.internal:1", "KAI_ADVERTISE=kai.internal"),
		correct(says("neither an IP address nor a CIDR range"),
			"KAI_PROXY_PROTOCOL_FROM=proxy", "KAI_PROXY_PROTOCOL_FROM=10.0.0.0/16,10.1.0.1"),

		correct(says("is not a valid name"), "KAI_CLUSTER=a b", "KAI_CLUSTER=a-b_c.1"),
		correct(says("unknown form; use one of"), "KAI_DISCOVERY=consul:a:b", discovered),
		correct(says("names no file"), "KAI_DISCOVERY=file:", "KAI_DISCOVERY=file:/etc/kai/seeds"),
		correct(says("would wait for them forever"), "KAI_BOOTSTRAP_EXPECT=3", discovered, "KAI_BOOTSTRAP_EXPECT=1"),
		correct(says("is not three numbers N:R:W"), "KAI_QUORUM=3", "KAI_QUORUM=3:2:2"),
		correct(says("needs 1 ≤ R, W ≤ N"), "KAI_QUORUM=9:5:5", "KAI_QUORUM=7:5:5"),
		correct(says("R+W must be greater than N"), "KAI_QUORUM=3:1:2", "KAI_QUORUM=3:2:2"),
		correct(says("W must be greater than N/2"), "KAI_QUORUM=4:3:2", "KAI_QUORUM=4:3:3"),
		correct(says("is not a power of two"), "KAI_PARTITIONS=100", "KAI_PARTITIONS=128"),

		correct(says("is out of range"), "KAI_MOVES=0", "KAI_MOVES=1"),
		correct(says("the lowest cluster version of this build", "remove the setting"),
			"KAI_HOLD_CLUSTER_VERSION=5", "KAI_HOLD_CLUSTER_VERSION=", "KAI_HOLD_CLUSTER_VERSION=6"),
		correct(says("is not a whole number"), "KAI_MOVES=1.5", "KAI_MOVES=2"),
		correct(says("is not a number"), "KAI_TRACE_RATIO=half", "KAI_TRACE_RATIO=0.5", "KAI_TRACE_RATIO=50%"),
		correct(says("a comma may separate decimals or thousands"), "KAI_WEIGHT=1,5", "KAI_WEIGHT=1.5"),
		correct(says("is neither true nor false"), "KAI_EXPIRATION=maybe", "KAI_EXPIRATION=true"),
		correct(says("is not one of the allowed values"), "KAI_DURABILITY=never", "KAI_DURABILITY=interval"),
		correct(says("is not a duration"), "KAI_REPLACE_AFTER=soon", "KAI_REPLACE_AFTER=1s"),
		correct(says("has no unit; use for example", "30s"), "KAI_REPLACE_AFTER=30", "KAI_REPLACE_AFTER=30s"),
		correct(says("M may mean minutes or months"),
			"KAI_PURGE_AFTER=1M", "KAI_PURGE_AFTER=1m", "KAI_PURGE_AFTER=30d"),
		correct(says("has the unknown unit"), "KAI_PURGE_AFTER=1y", "KAI_PURGE_AFTER=52w"),
		correct(says("is not a size"), "KAI_CACHE_BYTES=much", "KAI_CACHE_BYTES=256MiB"),
		correct(says("may mean bits"),
			"KAI_TRANSFER_RATE=100Mbit", "KAI_TRANSFER_RATE=100MB", "KAI_TRANSFER_RATE=12MiB"),
		correct(says("has the unknown size unit"), "KAI_CACHE_BYTES=1pages", "KAI_CACHE_BYTES=256MiB"),
		correct(says("has a decimal point but no unit"), "KAI_CACHE_BYTES=1.5", "KAI_CACHE_BYTES=1.5MiB"),
		correct(says("is too large"), "KAI_CACHE_BYTES=99999999999TiB", "KAI_CACHE_BYTES=1TiB"),

		correct(says("it may be a bucket or a directory"), "KAI_BACKUP_URL=backups",
			"KAI_BACKUP_URL=s3://backups", "KAI_BACKUP_URL=gs://backups", "KAI_BACKUP_URL=file:///backups"),
		correct(says("is not an s3://, gs:// or file:// URL"), "KAI_BACKUP_URL=ftp://backups", bucket),
		correct(says("followed by an absolute path"),
			"KAI_BACKUP_URL=file://backups", "KAI_BACKUP_URL=file:///backups"),
		correct(says("must name a bucket"), "KAI_BACKUP_URL=s3://b/a?prefix=c/", "KAI_BACKUP_URL=s3://b?prefix=a/c/"),
		correct(says("has a prefix that does not end in /"), bucket+"?prefix=a", bucket+"?prefix=a/"),
		correct(says("needs expiry times; set KAI_EXPIRATION=true on all nodes, or unset it"),
			"KAI_EXPIRATION=false|KAI_MAX_EXPIRY=1d", "KAI_EXPIRATION=true", "KAI_MAX_EXPIRY="),
		correct(says("a limit of a user's expiry needs expiry times"),
			"KAI_EXPIRATION=false|KAI_AUTH_FILE="+file(t, "app:secret\nlimit app expiry 1d"),
			"KAI_EXPIRATION=true", "KAI_AUTH_FILE="+file(t, "app:secret")),
		correct(says("is not from 1s to 3650d"),
			"KAI_EXPIRATION=true|KAI_AUTH_FILE="+file(t, "app:secret\nlimit app expiry 3651d"),
			"KAI_AUTH_FILE="+file(t, "app:secret\nlimit app expiry 3650d")),
		correct(says("is not a duration with a unit"),
			"KAI_EXPIRATION=true|KAI_AUTH_FILE="+file(t, "app:secret\nlimit app expiry 90"),
			"KAI_AUTH_FILE="+file(t, "app:secret\nlimit app expiry 90m")),
		correct(says("needs a bucket"), "KAI_HIBERNATE=true", bucket, "KAI_HIBERNATE="),
		correct(says("needs continuous backup", "leave KAI_BACKUP_CONTINUOUS"), "KAI_AUTO_RECOVER=1h",
			bucket, "KAI_AUTO_RECOVER="),
		correct(says("needs scheduled snapshots"), "KAI_BACKUP_CONTINUOUS=5s|KAI_BACKUP_INTERVAL=0",
			bucket+"|KAI_BACKUP_INTERVAL=1h", "KAI_BACKUP_CONTINUOUS="),
		correct(says("contradicts KAI_BACKUP_ALLOW_UNAUTHENTICATED"),
			"KAI_BACKUP_REQUIRE_SIGNED=true|KAI_BACKUP_ALLOW_UNAUTHENTICATED=true",
			"KAI_BACKUP_REQUIRE_SIGNED=", "KAI_BACKUP_ALLOW_UNAUTHENTICATED="),
		correct(says("works only for a cluster of one node"), "KAI_IDLE_STOP=1h|KAI_BOOTSTRAP_EXPECT=3|"+discovered,
			"KAI_IDLE_STOP=", "KAI_BOOTSTRAP_EXPECT=|KAI_DISCOVERY="),
		correct(says("would make new clients wait"), "KAI_IDLE_STOP=1h|KAI_SHUTDOWN_DELAY=1s",
			"KAI_IDLE_STOP=", "KAI_SHUTDOWN_DELAY="),
	})
}

func TestAdvertiseIsSetWhereInterfacesCannotBeListed(t *testing.T) {
	environ := map[string]string{"KAI_PEER_LISTEN": ":11212", "KAI_GOSSIP_LISTEN": ":11213"}
	resolve := func() error {
		c, err := config.Load(environ)
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.ResolveAdvertise(func() ([]netip.Addr, error) { return nil, errors.ErrUnsupported })
		return err
	}
	if err := resolve(); err == nil || says("cannot be derived", "set it to the host").check(err.Error()) != nil {
		t.Errorf("got %v", err)
	}
	environ["KAI_ADVERTISE"] = "kai.internal"
	if err := resolve(); err != nil {
		t.Error(err)
	}
}

// namedValues match the values in the advice for a setting: the ends of a range, examples, and a list of choices.
var namedValues = []*regexp.Regexp{
	regexp.MustCompile(`from (\d[\w.]*)(?: byte)? to (\d[\w.]*)`),
	regexp.MustCompile(`up to (\d+[KMGT]iB)`),
	regexp.MustCompile(`such as (\S*[\d.]\S*\w)`),
	regexp.MustCompile(`^use (0), or`),
	regexp.MustCompile(`^use (?:([a-z]+), )?(?:([a-z]+), )?([a-z]+) or ([a-z]+)$`),
}

// TestValuesInAdviceAreAccepted gives each variable an invalid value, and then each value that the refusal names.
func TestValuesInAdviceAreAccepted(t *testing.T) {
	pair := newAuthority(t).issue(nil)
	// These are what the settings that depend on others need.
	base := strings.Join([]string{
		bucket, "KAI_BACKUP_CONTINUOUS=5s", "KAI_CLUSTER_SECRET=" + keygen(), "KAI_AUTH_FILE=" + file(t, "app:secret"),
		pair.as("KAI_TLS"), "KAI_TLS_CLIENT_CA_FILE=" + pair.cert, "KAI_CLUSTER_TLS_CA_FILE=" + pair.cert,
		"KAI_EXPIRATION=true",
	}, "|")
	needs := map[string]string{"KAI_BOOTSTRAP_EXPECT": discovered, "KAI_BACKUP_INTERVAL": "KAI_BACKUP_CONTINUOUS="}
	tried := 0
	for _, setting := range (config.Config{}).Settings() {
		with := func(value string) error {
			return load(base + "|" + needs[setting.Name] + "|" + setting.Name + "=" + value)
		}
		refusal, ok := errors.AsType[*config.Error](with("?! ?"))
		if !ok {
			continue // it takes any text, such as a path
		}
		i := slices.IndexFunc(refusal.Faults, func(f config.Fault) bool { return f.Variable == setting.Name })
		if i < 0 {
			continue // the fault is that another variable is missing
		}
		fix, before := refusal.Faults[i].Fix, tried
		for _, pattern := range namedValues {
			for _, match := range pattern.FindAllStringSubmatch(fix, -1) {
				for _, value := range slices.DeleteFunc(match[1:], func(v string) bool { return v == "" }) {
					tried++
					if err := with(value); err != nil {
						t.Errorf("%s: the advice is %q, but: %v", setting.Name, fix, err)
					}
				}
			}
		}
		if tried == before && setting.Default != "" && !strings.Contains(fix, "letters, digits") {
			t.Errorf("%s: the advice names no value: %s", setting.Name, fix)
		}
	}
	t.Logf("%d values", tried)
}

func TestDataAtALiteralPathIsMoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.CopyFS(dir+" ", fstest.MapFS{"node.json": {Data: []byte("{}")}}); err != nil {
		t.Fatal(err)
	}
	setting := "KAI_DATA_DIR=" + dir + " "
	refusal := fmt.Sprint(load(setting))
	if err := says("stop the node, and move the data").check(refusal); err != nil {
		t.Fatal(err)
	}
	_, command, _ := strings.Cut(refusal, "move the data: ")
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	if _, err := os.Stat(filepath.Join(dir, "node.json")); err != nil || load(setting) != nil {
		t.Errorf("after %s: %v, and %v", command, err, load(setting))
	}
}

func TestDataAtAmbiguousPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	node := &fstest.MapFile{Data: []byte("{}")}
	nodes := fstest.MapFS{"~nobody-here/node.json": node, "d/node.json": node, "d /node.json": node}
	if err := os.CopyFS(".", nodes); err != nil {
		t.Fatal(err)
	}
	absolute, _ := filepath.Abs("~nobody-here")
	follow(t, []correction{
		correct(says("set that path"), "KAI_DATA_DIR=~nobody-here", "KAI_DATA_DIR="+absolute),
		correct(says("both hold data"), "KAI_DATA_DIR=d "),
	})
	if err := os.Rename("d ", "unused"); err != nil || load("KAI_DATA_DIR=d ") != nil {
		t.Errorf("after the renaming: %v, and %v", err, load("KAI_DATA_DIR=d "))
	}
}
