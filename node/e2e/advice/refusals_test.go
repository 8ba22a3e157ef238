//go:build linux && (amd64 || arm64)

package advice

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// replies sends a request on a new connection, and checks how the reply begins.
func (c *cluster) replies(request, want string) error {
	cl, err := rig.Dial(c.asked.Client())
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := cl.Conn.SetDeadline(time.Now().Add(rig.Patience)); err != nil {
		return err
	}
	if _, err := io.WriteString(cl.Conn, request); err != nil {
		return err
	}
	got := make([]byte, max(len(want), 1))
	if _, err := io.ReadFull(cl.In, got); err != nil || !strings.HasPrefix(string(got), want) {
		return fmt.Errorf("%.40q: got %q instead of %q: %v", request, got, want, err)
	}
	return nil
}

// send is for a request that the node refuses, which it may do by closing the connection.
func (c *cluster) send(request string) { _ = c.replies(request, "") }

// A setting ends these refusals, and the same request then succeeds.
func TestFindingRefusedBySettings(t *testing.T) {
	c := start(t, 1, "KAI_EXPIRATION=false")
	large := "set large 0 0 1100000\r\n" + strings.Repeat("x", 1100000) + "\r\n"
	for _, r := range []struct {
		advice
		request, setting string
	}{
		{advice{"refusals", "Set KAI_EXPIRATION=true"}, "set k 0 60 1\r\nx\r\n", "KAI_EXPIRATION=true"},
		{advice{"refusals", "Raise KAI_MAX_VALUE_BYTES"}, large, "KAI_MAX_VALUE_BYTES=2MiB"},
	} {
		c.send(r.request)
		c.expect(r.advice)
		c.restart(c.Nodes, r.setting)
		c.Check(c.replies(r.request, "STORED"))
		c.resolved()
	}

	const balanced = "PROXY TCP4 127.0.0.2 127.0.0.3 1000 11211\r\nget key-1\r\n"
	c.restart(c.Nodes, "KAI_PROXY_PROTOCOL_FROM=127.0.0.0/8")
	c.send(strings.Replace(balanced, "TCP4", "TCP5", 1))
	c.expect(advice{"refusals", "Check the load balancer's PROXY protocol"})
	c.Check(c.replies(balanced, "VALUE"))
	c.patience += forgetting
	c.resolved()
}

// mistake is a request that a client must change.
type mistake struct {
	advice
	wrong, corrected, reply string
}

func (c *cluster) correct(mistakes ...mistake) {
	c.T.Helper()
	for _, m := range mistakes {
		c.send(m.wrong)
		c.expect(m.advice)
		c.Check(c.replies(m.corrected, m.reply))
	}
}

func TestFindingRefusedClients(t *testing.T) {
	c := start(t, 1)
	c.patience += forgetting
	const get = "get key-1\r\n"
	stalled := c.Client(0)
	_, err := io.WriteString(stalled.Conn, "set stalled 0 0 900000\r\n"+strings.Repeat("x", 300_000))
	c.Check(err)
	c.correct(
		mistake{advice{"refusals", "Use the commands listed"}, "slabs reassign 1 2\r\n", get, "VALUE"},
		mistake{advice{"refusals", "Check the client's arguments"},
			"get " + strings.Repeat("k", 251) + "\r\n", "get " + strings.Repeat("k", 250) + "\r\n", "END"},
		mistake{advice{"refusals", "Send fewer keys"}, "set " + strings.Repeat("k", 100_000), get, "VALUE"},
		mistake{advice{"refusals", "Use a memcache client"}, "GET / HTTP/1.1\r\n\r\n", get, "VALUE"},
		mistake{advice{"refusals", "Turn noreply off"},
			"incr key-1 1 noreply\r\n" + get, "incr key-1 1\r\n", "CLIENT_"})

	c.write("old", 3, 20)
	c.send("flush_all\r\n")
	c.expect(advice{"refusals", "Use kai delete --prefix"})
	c.kai("kai delete --prefix old- --yes")
	c.data["old-0"], c.data["old-1"], c.data["old-2"] = "", "", ""

	// The newer set ends long before the 500 writes, which the gets keep from sharing a sync. The late one cannot come
	// before the get that has seen it.
	impatient, newer := c.Client(0), c.Client(0)
	c.asked.Pause()
	_, err = io.WriteString(impatient.Conn,
		strings.Repeat("set o 0 0 0\r\n\r\nget o\r\n", 500)+"get cart\r\nset cart 0 0 4\r\nlate\r\n")
	c.Check(err)
	c.Check(impatient.Conn.(*net.TCPConn).CloseWrite())
	time.Sleep(3 * time.Second) // the length of the pause
	_, err = io.WriteString(newer.Conn, "set cart 0 0 5\r\nnewer\r\n")
	c.Check(err)
	c.data["cart"] = "newer"
	c.asked.Resume()
	c.expect(advice{"refusals", "Find out why the node was slow or paused"})

	c.expect(advice{"refusals", "that the client reads its replies"})
	c.write("stalled", 1, 900_000)
	c.resolved()
}

func TestFindingRefusedAfterAFailedRead(t *testing.T) {
	c := start(t, 3)
	c.patience += forgetting
	const set = "set key-1 0 0 3\r\nnew\r\n"
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *rig.Node) bool { return n == c.asked })
	for _, n := range others {
		n.Pause()
	}
	c.Check(c.replies("get key-1\r\n", "SERVER_ERROR"))
	for _, n := range others {
		n.Resume()
	}
	c.MustServe()
	c.Check(c.replies(set, "SERVER_ERROR unavailable (not applied): a read of this key"))
	c.expect(advice{"refusals", "Find out why reads failed"})
	client := c.Client(0)
	for _, q := range []rig.Command{{Verb: "get", Key: "key-1"}, {Verb: "set", Key: "key-1", Value: "new"}} {
		if reply, _ := client.Do(q); reply.Fate != rig.Definite {
			t.Fatalf("%s: %v", q.Verb, reply)
		}
	}
	c.data["key-1"] = "new"
	c.resolved()
}

// saslRequest is the binary protocol's request to authenticate.
func saslRequest(mechanism, data string) string {
	header := make([]byte, 24)
	header[0], header[1], header[3], header[11] = 0x80, 0x21, byte(len(mechanism)), byte(len(mechanism)+len(data))
	return string(header) + mechanism + data
}

func TestFindingRefusedCredentials(t *testing.T) {
	p, password := newPKI(t), keygen()
	c := prepare(t, 1, p.settings("KAI_TLS")...)
	users := "app:" + password + "\n"
	set(c.Nodes, "KAI_AUTH_FILE="+c.file("users", users))
	c.greet(p.client(), "app "+password)
	c.bootstrap()
	const get = "get key-1\r\n"
	for _, m := range []struct {
		advice
		config *tls.Config
		login  string
	}{
		{advice{"refusals", "Turn on TLS in the client"}, nil, ""},
		{advice{"refusals", "Check the certificates of the node and the client"}, newPKI(t).client(), ""},
		{advice{"refusals", "Give the client a user and password"}, p.client(), ""},
		{advice{"refusals", "Check the client's user and password"}, p.client(), "app wrong"},
	} {
		c.greet(m.config, m.login)
		c.send(get)
		c.expect(m.advice)
	}
	c.greet(p.client(), "")
	const accepted = "\x81\x21\x00\x00\x00\x00\x00\x00"
	c.correct(mistake{advice{"refusals", "SASL mechanism to PLAIN"},
		saslRequest("CRAM-MD5", ""), saslRequest("PLAIN", "\x00app\x00"+password), accepted})

	c.greet(p.client(), "app "+password)
	write := rig.Command{Verb: "set", Key: "probe", Value: "1"}
	c.file("users", users+"read-only app\n")
	c.awaitRefusal(write)
	c.expect(advice{"refusals", "read-only and prefix rules"})
	c.file("users", users)
	c.patience += forgetting
	c.resolved()
}

func (c *cluster) awaitRefusal(q rig.Command) {
	c.T.Helper()
	c.await("the node refuses a write", func() error {
		if try(c.asked, q, "STORED") == nil {
			return fmt.Errorf("%s is stored", q.Key)
		}
		return nil
	})
}

func TestFindingLimitsOfAUser(t *testing.T) {
	password := keygen()
	users := "app:" + password + "\n"
	c := prepare(t, 1)
	set(c.Nodes, "KAI_AUTH_FILE="+c.file("users", users+"limit app connections 10\n"))
	c.greet(nil, "app "+password)
	c.bootstrap()
	closeAll := c.connect(9)
	c.expect(advice{"user_connections", "Use smaller connection pools, or raise the limit"})
	last := c.Client(0)
	c.send("get key-1\r\n")
	c.expect(advice{"refusals", "Use smaller pools"})
	closeAll()
	last.Close()

	c.write("bulk", 30, 100_000)
	c.file("users", users+"prefix app bulk-\nprefix app key-\nprefix app probe\nlimit app storage 2MiB\n")
	c.expect(advice{"user_storage", "Growth is refused at the limit"})
	c.awaitRefusal(rig.Command{Verb: "set", Key: "bulk-more", Value: random(100_000)})
	c.expect(advice{"refusals", "(see kai usage)"}, advice{"user_storage", "Growth is refused at the limit"})
	set(c.Nodes, "KAI_CLI_AUTH=app:"+password)
	c.mustContain(c.run("kai usage"), "(total) 70")
	for i := range 30 {
		c.delete(fmt.Sprint("bulk-", i))
	}
	c.write("key-more", 1, 20)

	c.file("users", users+"limit app requests 10\nlimit app storage 2MiB\n")
	stop := c.repeat(300*time.Millisecond, func() { c.send("get" + strings.Repeat(" key-1", 200) + "\r\n") })
	c.expect(advice{"refusals", "Send fewer requests, or raise"})
	stop()
	c.file("users", users+"limit app requests 10000\nlimit app storage 2MiB\n")
	c.patience += forgetting
	c.resolved()
}

// Writes wait while the disk hangs, until the node has no memory for more.
func TestFindingRefusedAsOverloaded(t *testing.T) {
	c := start(t, 1, "KAI_REQUEST_TIMEOUT=1m") // longer than a write may wait for admission
	release := c.hang(c.asked)
	value := random(1_000_000)
	var stops []func()
	for i := range 64 {
		q := rig.Command{Verb: "set", Key: fmt.Sprint("load-", i), Value: value}
		stops = append(stops, c.repeat(3*time.Second, func() { _ = try(c.asked, q, "STORED") }))
	}
	c.expect(advice{"refusals", "Write more slowly"})
	release()
	for _, stop := range stops {
		stop()
	}
	c.patience += forgetting
	c.resolved()
}
