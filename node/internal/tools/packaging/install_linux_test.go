package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	repository = "../../../.."

	set, stored = "set greeting 0 0 5\r\nhello\r\n", "STORED\r\n"
	get, value  = "get greeting\r\n", "VALUE greeting 0 5\r\nhello\r\nEND\r\n"
)

// host is a loopback address that belongs to this process, so the standard ports are free on it.
var host = fmt.Sprintf("127.%d.%d.%d", 128+os.Getpid()>>16, os.Getpid()>>8&255, os.Getpid()&255)

func need(t *testing.T, tools ...string) {
	t.Helper()
	if os.Getenv("KAI_PACKAGES") == "" {
		t.Skip("KAI_PACKAGES is not set: make packages runs this test")
	}
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("%s is not installed", tool)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func command(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return string(data)
}

func contains(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("%q is missing from:\n%s", want, text)
	}
}

func exchange(t *testing.T, port, request, want string) {
	t.Helper()
	conn, err := net.Dial("tcp", net.JoinHostPort(host, port))
	check(t, err)
	defer conn.Close()
	check(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	_, err = io.WriteString(conn, request+"quit\r\n")
	check(t, err)
	if got, err := io.ReadAll(conn); string(got) != want {
		t.Errorf("%q: got %q (%v), want %q", request, got, err, want)
	}
}

// serve starts a node outside the checkout, sends it one request, and stops it as systemd would.
func serve(t *testing.T, argv []string, dataDir, request, want string) {
	t.Helper()
	kai := argv[slices.IndexFunc(argv, func(word string) bool { return filepath.Base(word) == "kai" })]
	node := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	var log strings.Builder
	node.Dir, node.Stderr = t.TempDir(), &log
	node.Env = []string{
		"KAI_DATA_DIR=" + dataDir, "KAI_PARTITIONS=16", "KAI_REQUEST_TIMEOUT=30s",
		"KAI_LISTEN=" + host + ":11211", "KAI_PEER_LISTEN=" + host + ":11212",
		"KAI_GOSSIP_LISTEN=" + host + ":11213", "KAI_ADMIN_LISTEN=" + host + ":11214",
	}
	check(t, node.Start())
	defer func() {
		if err := errors.Join(node.Process.Signal(syscall.SIGTERM), node.Wait()); err != nil || t.Failed() {
			t.Errorf("the node's exit error is %v, and its log:\n%s", err, &log)
		}
	}()
	command(t, node.Dir, "env", "-i", kai, "healthcheck", "--wait", "1m", "--admin", host+":11214")
	exchange(t, "11211", request, want)
}

// scratchRoot returns an empty root directory and a function that runs dpkg on it.
func scratchRoot(t *testing.T) (string, func(...string) string) {
	root := t.TempDir()
	check(t, os.MkdirAll(root+"/var/lib/dpkg/updates", 0o755))
	check(t, os.WriteFile(root+"/var/lib/dpkg/status", nil, 0o644))
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin") // dpkg looks for ldconfig
	return root, func(args ...string) string {
		t.Helper()
		return command(t, root, append([]string{"dpkg", "--root=" + root, "--log=" + root + "/dpkg.log",
			"--force-script-chrootless,not-root,depends"}, args...)...)
	}
}

func TestInstallFromPackage(t *testing.T) {
	need(t, "dpkg", "systemd-sysusers", "systemd-analyze")
	dist := t.TempDir()
	command(t, repository, "make", "dist", "VERSION=v1.2.3", "PLATFORMS=linux/"+runtime.GOARCH, "DIST="+dist)
	deb, archive := "kai_v1.2.3_"+runtime.GOARCH+".deb", "kai_v1.2.3_linux_"+runtime.GOARCH
	verified := command(t, dist, "sha256sum", "--check", "--strict", "SHA256SUMS")
	contains(t, verified, deb)
	contains(t, verified, archive+".tar.gz")

	root, dpkg := scratchRoot(t)
	contains(t, dpkg("--install", filepath.Join(dist, deb)), "systemctl enable --now kai")
	service := read(t, root+"/usr/lib/systemd/system/kai.service")
	directive := func(name string) string {
		m := regexp.MustCompile(`(?m)^` + name + `=(.*)$`).FindStringSubmatch(service)
		if m == nil {
			t.Fatalf("the unit has no %s", name)
		}
		return m[1]
	}
	contains(t, read(t, root+"/etc/passwd"), directive("User")+":x:")
	service = strings.Replace(service, " /usr/bin/kai ", " "+root+"/usr/bin/kai ", 1)
	relocated := filepath.Join(t.TempDir(), "kai.service")
	check(t, os.WriteFile(relocated, []byte(service), 0o644))
	socket := filepath.Join(filepath.Dir(relocated), "kai.socket")
	check(t, os.WriteFile(socket, []byte(read(t, root+"/usr/lib/systemd/system/kai.socket")), 0o644))
	out := command(t, root, "systemd-analyze", "verify", relocated, socket)
	if strings.Contains(out, "kai.service") || strings.Contains(out, "kai.socket") {
		t.Errorf("systemd objects to the units:\n%s", out)
	}
	argv, data := strings.Fields(directive("ExecStart")), root+directive("Environment=KAI_DATA_DIR")
	kai := argv[1] // after nohup
	contains(t, command(t, root, kai, "version"), "kai v1.2.3 ")
	serve(t, argv, data, set, stored)

	// The commented examples are valid settings, and an upgrade keeps the operator's edits.
	envFile := root + directive("EnvironmentFile")
	examples := regexp.MustCompile(`KAI_\w+=.*`).FindAllString(read(t, envFile), -1)
	env := append([]string{"env", "-i", "KAI_ADVERTISE=10.0.0.1"}, examples...)
	env = append(env, "KAI_CLUSTER_SECRET="+strings.TrimSpace(command(t, root, kai, "keygen"))) // as the file says
	contains(t, command(t, root, append(env, kai, "config")...), "rack-1")
	check(t, os.WriteFile(envFile, []byte("KAI_ZONE=edited\n"), 0o600))
	contains(t, dpkg("--install", filepath.Join(dist, deb)), "one node at a time")
	contains(t, read(t, envFile), "KAI_ZONE=edited")

	// Commands see the settings that the unit gives the node.
	settings := command(t, root, "env", "-i", kai, "config")
	contains(t, settings, " edited ")
	contains(t, settings, " "+directive("Environment=KAI_DATA_DIR")+" ")

	// Purging keeps the data, and the binary from the archive serves it.
	dpkg("--purge", "kai")
	if _, err := os.Stat(kai); err == nil {
		t.Error("the binary is still installed after a purge")
	}
	command(t, dist, "tar", "-xzf", archive+".tar.gz")
	serve(t, []string{filepath.Join(dist, archive, "kai")}, data, get, value)
}

// TestInstallFromGit installs the committed source; it does not see uncommitted changes.
func TestInstallFromGit(t *testing.T) {
	need(t, "git")
	source, err := filepath.Abs(repository)
	check(t, err)
	if _, err := os.Stat(source + "/.git"); err != nil {
		t.Skip("the source is not a git checkout")
	}
	clone, prefix, data := t.TempDir(), t.TempDir(), t.TempDir()
	command(t, clone, "git", "clone", "--quiet", "--depth=1", "file://"+source, ".")

	// -buildvcs=auto is Go's default, which the environment may have overridden. -trimpath reuses the build cache.
	command(t, clone, "env", "GOBIN="+prefix, "GOFLAGS=-buildvcs=auto -trimpath", "go", "install", "./node/cmd/kai")
	commit := command(t, clone, "git", "rev-parse", "HEAD")
	command(t, clone, "make", "install", "DESTDIR="+prefix, "PREFIX=/opt")
	check(t, os.RemoveAll(clone))

	contains(t, command(t, prefix, prefix+"/kai", "version"), "kai "+commit[:12]+" ")
	serve(t, []string{prefix + "/kai"}, data, set, stored)
	serve(t, []string{prefix + "/opt/bin/kai"}, data, get, value)
}

func TestCompose(t *testing.T) {
	need(t, "docker")
	image := os.Getenv("KAI_E2E_IMAGE")
	if image == "" || exec.Command("docker", "image", "inspect", image).Run() != nil {
		t.Skip("KAI_E2E_IMAGE does not name a local image: make image builds one")
	}
	tool := []string{"docker", "compose"}
	if exec.Command("docker", "compose", "version").Run() != nil {
		need(t, "docker-compose")
		tool = []string{"docker-compose"}
	}
	t.Setenv("IMAGE", image)
	t.Setenv("BIND", host)
	t.Setenv("COMPOSE_PROJECT_NAME", fmt.Sprint("kai-test-", os.Getpid()))
	compose := func(args ...string) {
		t.Helper()
		command(t, repository+"/terraform/compose", append(tool, args...)...)
	}
	defer compose("down", "--volumes")
	compose("up", "--wait")
	exchange(t, "11211", set, stored)
	compose("down")
	compose("up", "--wait")
	compose("stop", "kai-1")
	exchange(t, "11221", get, value)
	exchange(t, "11231", get, value)
}
