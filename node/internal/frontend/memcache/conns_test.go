package memcache

import (
	"io"
	"net"
	"strings"
	"testing"
)

func TestStatsConnsRespectsRights(t *testing.T) {
	o := guarded(t, newModel())
	o.Security.AuthOptional = true
	_, addr := start(t, o)
	open := map[string]net.Conn{}
	for user, token := range map[string]string{"app": "app s3cret: #x", "cart": "cart pw"} {
		open[user] = dial(t, addr)
		if _, err := io.WriteString(open[user], login(token)); err != nil {
			t.Fatal(err)
		}
		expect(t, open[user], lineStored)
	}
	app, cart := ":addr tcp:"+open["app"].LocalAddr().String()+"\r", ":addr tcp:"+open["cart"].LocalAddr().String()+"\r"
	for first, c := range map[string]struct{ shown, hidden []string }{
		appLogin:           {shown: []string{app, cart, ":kai_user cart\r", ":listen_addr tcp:" + addr + "\r"}},
		login("cart pw"):   {[]string{cart, ":kai_user cart\r"}, []string{app, "kai_user app"}},
		login("reader ro"): {[]string{":kai_user reader\r"}, []string{app, cart}},
		"":                 {[]string{app, cart, ":kai_transport plaintext\r"}, []string{"kai_user"}},
	} {
		got := talk(t, addr, first+"stats conns\r\n")
		for _, want := range append(c.shown, "\r\nEND\r\n") {
			if !strings.Contains(got, want) {
				t.Errorf("after %q, %q is missing:\n%s", first, want, got)
			}
		}
		for _, unwanted := range c.hidden {
			if strings.Contains(got, unwanted) {
				t.Errorf("after %q, %q is shown:\n%s", first, unwanted, got)
			}
		}
	}
}

func TestStatsSettingsHasVerbosity(t *testing.T) {
	_, addr := start(t, permissive(newModel()))
	if got := talk(t, addr, "stats settings\r\n"); !strings.Contains(got, "STAT verbosity 0\r\n") {
		t.Error(got)
	}
}
