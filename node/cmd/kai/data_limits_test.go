package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestDataCommandsStayWithinTheUsersLimits(t *testing.T) {
	t.Parallel()
	const records = 300
	limits := map[string]string{"one": "connections 1", "ten": "connections 10", "slow": "requests 200"}
	var users, file strings.Builder
	for user, limit := range limits {
		fmt.Fprintf(&users, "%s:J0cZq1xk4mVt\nlimit %[1]s %s\n", user, limit)
	}
	for i := range records {
		fmt.Fprintf(&file, `{"key":"k:%d%s","value":"v"}`+"\n", i, []string{"", "+%41 é"}[i%2])
	}
	environ := runDataNode(t, map[string]string{"KAI_AUTH_FILE": textFile(t, users.String())})
	for user := range limits {
		for _, c := range []struct{ args, want string }{
			{"import " + textFile(t, file.String()), "stored 300 records"},
			{"export", "exported 300 records"},
			{"usage", "(total) 300 "},
			{"delete --prefix k: --yes", "deleted 300 keys"},
		} {
			code, out := asUser(t, environ, user+":J0cZq1xk4mVt", strings.Fields(c.args)...)
			if code != exitOK || !strings.Contains(out, c.want) {
				t.Errorf("%s: %s: exit code %d: %s", user, c.args, code, out[max(0, len(out)-300):])
			}
		}
	}
	res, err := http.Get("http://" + environ["KAI_ADMIN_LISTEN"] + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	metrics, err := io.ReadAll(res.Body)
	if err != nil || !strings.Contains(string(metrics), "kai_user_requests_total{") {
		t.Fatalf("no metrics of users: %v", err)
	}
	for _, user := range []string{"ten", "slow"} { // the only connection of "one" may close slowly
		for _, cause := range []string{"user_connections", "user_requests"} {
			if series := fmt.Sprintf(`{cause=%q,user=%q}`, cause, user); strings.Contains(string(metrics), series) {
				t.Errorf("there were refusals: %s", series)
			}
		}
	}
}

// replyingServer answers the first line of each connection with reply, and then sends nothing more.
func replyingServer(t *testing.T, reply string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			go func() {
				defer func() { _ = nc.Close() }()
				_, _ = bufio.NewReader(nc).ReadByte()
				_, _ = io.WriteString(nc, reply)
				_ = nc.(*net.TCPConn).CloseWrite()
				_, _ = io.Copy(io.Discard, nc)
			}()
		}
	}()
	return l.Addr().String()
}

func TestExitCodeWhenTheClusterCannotAnswer(t *testing.T) {
	t.Parallel()
	const notApplied = "SERVER_ERROR unavailable (not applied): "
	file := textFile(t, `{"key":"a","value":"b"}`)
	for _, reply := range []string{
		"", notApplied + "no quorum\r\n", "SERVER_ERROR timeout (outcome unknown)\r\n", "SERVER_ERROR corrupt\r\n",
		"ERROR Too many open connections\r\n",
	} {
		server := replyingServer(t, reply)
		for _, args := range []string{
			"get a", "get a -o json", "set a b", "delete a", "keys", "export", "usage", "delete --prefix a --yes",
			"import " + file,
		} {
			words := append(strings.Fields(args), "--server", server, "--timeout", "100ms")
			if code, _, errs := command(t, nil, nil, words...); code != exitNotReady {
				t.Errorf("%s after %q: exit code %d: %s", args, reply, code, errs)
			}
		}
	}
	for args, reply := range map[string]string{
		"get a":   "END\r\n",
		"set a b": "SERVER_ERROR object too large for cache\r\n",
		"set a c": notApplied + "the user has reached its storage limit; delete keys or raise the limit\r\n",
	} {
		words := append(strings.Fields(args), "--server", replyingServer(t, reply))
		if code, _, errs := command(t, nil, nil, words...); code != exitFailure {
			t.Errorf("%s after %q: exit code %d: %s", args, reply, code, errs)
		}
	}
}
