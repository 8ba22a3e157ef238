//go:build linux

package refusals

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"kai/discovery/cloudtest"
	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

// TestStartWithInvalidSettings shows that what TestSettingsAreCorrected follows reaches the operator.
func TestStartWithInvalidSettings(t *testing.T) {
	s := stopped(t, 1)
	message := s.refuses(2, says("there is no such variable"), "KAI_EXPIRATON=true", "KAI_REQUEST_TIMEOUT=3")
	s.startsIntact(find(t, message, `did you mean (\w+)\?`)+"=true",
		"KAI_REQUEST_TIMEOUT="+find(t, message, `use for example (\w+)`))
	s.stop()

	message = s.refuses(2, says("is too short"), "KAI_CLUSTER_SECRET=c2hvcnQ=")
	s.startsIntact("KAI_CLUSTER_SECRET=" + s.run(find(t, message, `use the output of (kai \w+)`)))
	s.stop()

	ca := securetest.NewCA(t)
	pair := ca.Issue(t, "kai.internal")
	s.set("KAI_CLUSTER_TLS_CERT_FILE="+pair.CertFile, "KAI_CLUSTER_TLS_KEY_FILE="+pair.KeyFile,
		"KAI_CLUSTER_TLS_CA_FILE="+securetest.NewCA(t).CertFile, "KAI_GOSSIP_KEY="+s.run("kai keygen"))
	s.refuses(1, says("does not verify against", "list its authority there"))
	s.set("KAI_CLUSTER_TLS_CA_FILE=" + ca.CertFile)
	s.startsIntact()
	s.stop()

	const endpoint, headers = "OTEL_EXPORTER_OTLP_ENDPOINT=", "OTEL_EXPORTER_OTLP_HEADERS"
	collector := endpoint + "http://" + s.node.Admin() // the node ignores that this refuses its exports
	file := filepath.Join(s.Dir, "headers")
	s.refuses(2, says("with its scheme"), endpoint+s.node.Admin())
	s.refuses(2, says("comma-separated name=value pairs"), collector, headers+"=token")
	s.refuses(2, says("name a readable file of name=value pairs"), collector, headers+"_FILE="+file)
	rig.ReplaceFile(t, file, "team=storage")
	s.refuses(2, says("is set together with", "set only one"), collector, headers+"_FILE="+file, headers+"=a=b")
	s.startsIntact(collector, headers+"_FILE="+file)
}

func TestStartOnATakenPort(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, nodes int) {
		s := stopped(t, nodes)
		tcp := says("use an address that this machine has (or :PORT for all) and a free port")
		gossip := says("with a port that is free for both TCP and UDP")
		for _, taken := range []struct {
			variable, network string
			port              int
			says              phrases
		}{
			{"KAI_LISTEN", "tcp", 11211, tcp}, {"KAI_PEER_LISTEN", "tcp", 11212, tcp},
			{"KAI_ADMIN_LISTEN", "tcp", 11214, tcp},
			{"KAI_GOSSIP_LISTEN", "tcp", 11213, gossip}, {"KAI_GOSSIP_LISTEN", "udp", 11213, gossip},
		} {
			var other io.Closer
			var err error
			if addr := fmt.Sprint(s.node.IP, ":", taken.port); taken.network == "tcp" {
				other, err = net.Listen("tcp", addr)
			} else {
				other, err = net.ListenPacket("udp", addr)
			}
			s.Check(err)
			variable := find(t, s.refuses(1, taken.says), `(KAI_\w*LISTEN)`)
			if variable != taken.variable {
				t.Errorf("the message names %s instead of %s", variable, taken.variable)
			}
			if taken.port == 11212 || taken.port == 11213 {
				s.startsIntact(fmt.Sprint(variable, "=", s.node.IP, ":11219"))
				s.Check(other.Close())
			} else { // the test reaches the node only on these ports
				s.Check(other.Close())
				s.startsIntact()
			}
			s.stop()
		}
	})
}

func TestStartOnAnUnusableSocket(t *testing.T) {
	s := stopped(t, 1)
	datagrams, err := net.ListenPacket("udp", s.node.Client())
	s.Check(err)
	s.node.PassSocket(t, datagrams.(*net.UDPConn))
	s.refuses(2, says("use ListenStream= with a port or a path, and Accept=no"))
	stream, err := net.Listen("tcp", s.node.Client())
	s.Check(err)
	s.node.PassSocket(t, stream.(*net.TCPListener))
	s.refuses(2, says("give the socket unit at most one ListenStream= of each kind"), "LISTEN_FDS=3")
	s.startsIntact()
}

func TestStartOnAUnixSocket(t *testing.T) {
	s := stopped(t, 1)
	dir := filepath.Join(s.Dir, "run")
	path := filepath.Join(dir, "kai.sock")
	s.set("KAI_LISTEN=" + s.node.Client() + ",unix:" + path)
	s.refuses(1, says("use a path in an existing directory"))
	s.Check(os.Mkdir(dir, 0o700))

	s.Check(os.WriteFile(path, nil, 0o600))
	s.refuses(1, says("exists and is not a socket; remove it"))
	s.Check(os.Remove(path))

	live, err := net.Listen("unix", path)
	s.Check(err)
	s.refuses(1, says("another process listens on", "stop it"))
	s.Check(live.Close())

	datagrams, err := net.ListenPacket("unixgram", path)
	s.Check(err)
	s.refuses(1, says("cannot replace the socket", "remove it"))
	s.Check(errors.Join(datagrams.Close(), os.Remove(path)))
	s.startsIntact()
}

func TestStartWithAnUnknownName(t *testing.T) {
	s := stopped(t, 1)
	// Resolvers refuse this domain without sending a query (RFC 7686).
	s.refuses(1, says("use an IP address, or a name that this machine can resolve"), "KAI_ADVERTISE=kai.onion.")
	s.startsIntact("KAI_ADVERTISE=" + s.node.IP)
}

func TestStartWithoutAZone(t *testing.T) {
	for zone, cause := range map[string]phrases{
		"": says("availability-zone"), "no name": says("the cloud reports the invalid zone name"),
	} {
		s := stopped(t, 1)
		cloud := cloudtest.NewAWS()
		t.Cleanup(cloud.Close)
		s.set(append(cloud.Launch("i-1", s.node.IP, zone), "KAI_DISCOVERY=aws:asg="+cloud.Group)...)
		s.Check(cause.check(s.refuses(1, says("set KAI_ZONE to the failure domain of this machine"))))
		s.startsIntact("KAI_ZONE=a")
	}
}

func TestStartOnALockedDirectory(t *testing.T) {
	s := serving(t, 1)
	holder, second := s.node, s.Add()
	own := second.Data
	s.node, second.Data = second, holder.Data
	message := s.refuses(1, says("stop it, or use another KAI_DATA_DIR"))
	second.Data = own
	s.MustStart(second)
	s.stop()

	s.write()
	pid, err := strconv.Atoi(find(t, message, `held by process (\d+)`))
	if running, _ := holder.Running(); err != nil || pid != running {
		t.Fatalf("the message names process %d instead of %d: %v", pid, running, err)
	}
	s.Check(holder.Stop())
	second.Data = holder.Data
	s.startsIntact()
}

// asNobody makes s.node run as an unprivileged user, from a copy of the program that this user can reach.
func (s *scene) asNobody() {
	rig.NeedsRoot(s.T, "run a node as another user")
	s.node.Bin = filepath.Join(s.Dir, "kai")
	s.Check(errors.Join(os.Chmod(s.Dir, 0o755), rig.RunQuietly("cp", os.Getenv("KAI_E2E_BIN"), s.node.Bin)))
	s.node.Wrap = []string{rig.NeedsTool(s.T, "setpriv", "util-linux"),
		"--reuid=65534", "--regid=65534", "--clear-groups", "--pdeathsig=KILL"}
}

func TestStartWithoutPermission(t *testing.T) {
	s := stopped(t, 1)
	s.asNobody()
	follow := func() {
		t.Helper()
		s.run(find(t, s.refuses(1, says("must belong to the node's user and be writable")), "run `(.+)`"))
		s.startsIntact()
		s.stop()
	}
	follow() // root has written the files

	s.run("chmod -R a-w " + s.node.Data)
	follow()

	// The path is a link, which chown -R does not follow by itself, and needs quotes.
	link := filepath.Join(s.Dir, "the node's $data")
	s.Check(os.Symlink(s.node.Data, link))
	s.run("chown -R 0:0 " + s.node.Data)
	s.node.Data = link
	follow()

	parent := filepath.Join(s.Dir, "private")
	s.Check(errors.Join(os.Mkdir(parent, 0o700), os.Rename(link, filepath.Join(parent, "data"))))
	s.node.Data = filepath.Join(parent, "data")
	s.refuses(1, says("check its mount and the permissions of its parents", "starts a new, empty node"))
	s.Check(os.Chmod(parent, 0o755))
	s.startsIntact()
}

// onSmallDisk returns a stopped single node whose file system can be remounted with other options.
func onSmallDisk(t *testing.T) (s *scene, remount func(flags uintptr, options string)) {
	s = prepare(t, 1)
	rig.NeedsRoot(t, "mount a small disk")
	rig.SmallDisk(t, s.node, 2048)
	s.MustStart(s.node)
	s.write()
	s.stop()
	return s, func(flags uintptr, options string) {
		t.Helper()
		s.Check(syscall.Mount("", s.node.Data, "", syscall.MS_REMOUNT|flags, options))
	}
}

func TestStartOnAFullDisk(t *testing.T) {
	s, remount := onSmallDisk(t)
	var fs syscall.Statfs_t
	s.Check(syscall.Statfs(s.node.Data, &fs))
	used := (fs.Blocks - fs.Bfree) * uint64(fs.Bsize)
	remount(0, fmt.Sprint("size=", used))
	message := s.refuses(1, says("a log segment needs", "make room", "delete none of its files"))
	s.Check(says("MiB are free").check(message))
	var segment, reserve uint64
	_, err := fmt.Sscanf(find(t, message, `needs (.+) MiB free`), "%d MiB, and writes need more than %d",
		&segment, &reserve)
	s.Check(err)
	remount(0, fmt.Sprint("size=", used+(segment+reserve+1)<<20))
	s.startsIntact()
}

func TestStartWithoutInodes(t *testing.T) {
	s, remount := onSmallDisk(t)
	var fs syscall.Statfs_t
	s.Check(syscall.Statfs(s.node.Data, &fs))
	remount(0, fmt.Sprint("nr_inodes=", fs.Files-fs.Ffree))
	if message := s.refuses(1, says("free space and inodes")); strings.Contains(message, "aside") {
		t.Error("the message gives up a sound directory")
	}
	remount(0, "nr_inodes=1000")
	s.startsIntact()
}

func TestStartOnAReadOnlyDisk(t *testing.T) {
	s, remount := onSmallDisk(t)
	remount(syscall.MS_RDONLY, "")
	s.refuses(1, says("mount it for writing"))
	remount(0, "")
	s.startsIntact()
}

func TestStartWithAnUnreadableFile(t *testing.T) {
	s := stopped(t, 1)
	path := s.path("log-end")
	s.Check(errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o750))) // reading a directory fails, as a bad sector does
	s.refuses(1, says("read the end of the log", "check the disk"))
	s.Check(os.Remove(path))
	s.startsIntact()
}

func TestStartWithFewDescriptors(t *testing.T) {
	s := stopped(t, 1)
	limit := func(n int) { s.node.Wrap = []string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, n), "sh"} }
	limit(12)
	s.refuses(1, says("raise the limit of open files"))
	limit(1024)
	s.startsIntact()
}

// TestStartAfterInterruptedCleanup starts on the markers that a crash leaves, while the disk refuses to go on.
func TestStartAfterInterruptedCleanup(t *testing.T) {
	rig.Wanted(t)
	t.Run("setting aside", func(t *testing.T) {
		s, remount := onSmallDisk(t)
		s.Check(os.Mkdir(s.path("superseded.new"), 0o750))
		remount(syscall.MS_RDONLY, "")
		s.refuses(1, says("check the disk's space and permissions, and start"))
		remount(0, "")
		s.MustStart(s.node)
		s.run(find(t, s.node.Logged(), `"command":"(kai export [^"]+)"`))
		s.run("kai import superseded.jsonl.gz")
		s.intact()
	})
	t.Run("setting aside again", func(t *testing.T) {
		s := stopped(t, 1)
		for _, dir := range []string{"superseded/needed", "superseded.new/earlier/occupied"} {
			s.Check(os.MkdirAll(s.path(dir), 0o750))
		}
		message := s.refuses(1, says(" elsewhere", "cannot set the node's old data aside"))
		s.Check(os.Rename(find(t, message, `move (\S+) elsewhere`), filepath.Join(s.Dir, "elsewhere")))
		s.MustStart(s.node)
		s.run(find(t, s.node.Logged(), `"command":"(kai export [^"]+)"`))
		s.run("kai import superseded.jsonl.gz")
		s.intact()
	})
	t.Run("discarding", func(t *testing.T) {
		s, remount := onSmallDisk(t)
		clear(s.want) // only a node that has never served discards its files
		rig.ReplaceFile(t, s.path("discarding"), "true")
		remount(syscall.MS_RDONLY, "")
		s.refuses(1, says("cannot delete the files of an abandoned resume", "check the disk"))
		remount(0, "")
		s.startsIntact()
	})
}
