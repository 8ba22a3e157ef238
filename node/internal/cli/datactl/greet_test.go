package datactl

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

// clockAt returns the statistics of a server whose clock is ahead by the given number of seconds.
func clockAt(ahead int64) string {
	return fmt.Sprintf("STAT pid 1\r\nSTAT time %d\r\nEND\r\n", time.Now().Unix()+ahead)
}

func greet(t *testing.T, s Server) Server {
	t.Helper()
	s, err := s.Greet(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestRecordsKeepTheTimeThatTheyHaveLeft(t *testing.T) {
	const day, left, slack = 86400, 1440, 120
	for _, clocks := range [][2]int64{{-1800, 0}, {day, 0}, {-day, -day}, {0, -day}} {
		now := time.Now().Unix()
		source := greet(t, serve(t, func(words []string) string {
			switch words[0] {
			case "stats":
				return clockAt(clocks[0])
			case "lru_crawler":
				return fmt.Sprintf("key=a exp=%d cas=1\nkey=rewritten exp=-1 cas=2\nEND\r\n", now+clocks[0]+left)
			case "gets":
				return "VALUE a 0 1 1\r\nx\r\nVALUE rewritten 0 1 3\r\nx\r\nEND\r\n"
			}
			return fmt.Sprintf("VA 1 f0 t%d\r\nx\r\n", left)
		}))
		target := greet(t, serve(t, func(words []string) string {
			if words[0] == "stats" {
				return clockAt(clocks[1])
			}
			return "STORED\r\n"
		}))
		var file strings.Builder
		err := source.Records(t.Context(), "", func(r Record) error {
			copied, exported := source.ShiftTo(target).Apply(r).Expires, source.ShiftToFile().Apply(r).Expires
			for _, got := range []int64{copied - now - clocks[1], exported - now} {
				if got < left-slack || got > left+slack {
					t.Errorf("clocks %v: %s has %d s left, want %d", clocks, r.Key, got, left)
				}
			}
			_, err := fmt.Fprintf(&file, `{"key":"%s","value":"","expires":%d}`+"\n", r.Key, copied)
			return err
		})
		counts, _, importErr := importText(t, target, file.String(), ImportOptions{})
		if err != nil || importErr != nil || counts != (Imported{Stored: 2}) {
			t.Errorf("clocks %v: %+v, %v, %v", clocks, counts, err, importErr)
		}
	}
}

func TestExpiryTimesThatAreNotConverted(t *testing.T) {
	kai := greet(t, serve(t, func([]string) string { return "STAT kai_version 1\r\n" + clockAt(3600) }))
	proxy := greet(t, serve(t, func([]string) string { return "ERROR\r\n" }))
	if kai.ShiftToFile() != 0 || proxy.ShiftToFile() != 0 || Shift(3600).Apply(Record{}).Expires != 0 {
		t.Errorf("shifts: Kai %d, a server without statistics %d", kai.ShiftToFile(), proxy.ShiftToFile())
	}
}

func TestABinaryOnlyServerIsNamed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			request := make([]byte, 4096)
			if _, err := io.ReadAtLeast(nc, request, binaryHeader); err == nil && request[0] == 0x80 {
				_, _ = nc.Write([]byte{0x81})
			}
			_ = nc.Close()
		}
	}()
	for _, user := range []string{"", "u"} {
		_, err := Server{Addr: l.Addr().String(), Timeout: time.Minute, User: user, Password: "p"}.Greet(t.Context())
		if !strings.Contains(fmt.Sprint(err), "SASL") {
			t.Errorf("user %q: %v", user, err)
		}
	}
}

func TestAFailedListingGivesItsCause(t *testing.T) {
	const incomplete = "SERVER_ERROR listing incomplete: "
	for reply, want := range map[string]string{
		incomplete + "too few replicas responded: check kai status, then try again": "restart the missing nodes",
		incomplete + "the cluster is not bootstrapped yet":                          "start the cluster's other nodes",
		"ERROR metadump not allowed":                                                "without -X",
	} {
		err := serve(t, func([]string) string { return reply + "\r\n" }).Keys(t.Context(), "", nil)
		text := fmt.Sprint(err)
		if !strings.Contains(text, want) || strings.Contains(text, "listing needs") != (want == "without -X") ||
			strings.Contains(text, "kai status") ||
			errors.Is(err, ErrNotReady) != strings.Contains(reply, "bootstrap") {
			t.Errorf("%s: got %v, want %q", reply, err, want)
		}
	}
}

func TestATimeoutOfAStartingNodeMeansNotReady(t *testing.T) {
	for stats, want := range map[string]bool{"STAT kai_starting 1\r\nEND\r\n": true, "END\r\n": false} {
		s := serve(t, func(words []string) string {
			if words[0] == "stats" {
				return stats
			}
			return ""
		})
		if err := s.explainTimeout(t.Context(), os.ErrDeadlineExceeded); errors.Is(err, ErrNotReady) != want {
			t.Errorf("%q: got %v", stats, err)
		}
	}
}
