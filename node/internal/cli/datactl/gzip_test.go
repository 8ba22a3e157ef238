package datactl

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// numbered returns 300 different records in each format.
func numbered() map[string]string {
	var dump, lines strings.Builder
	for i := range 300 {
		fmt.Fprintf(&dump, "add k%d 0 0 20\r\n%020d\r\n", i, i*7919)
		fmt.Fprintf(&lines, `{"key":"k%d","value":"%020d"}`+"\n", i, i*7919)
	}
	return map[string]string{"dump": dump.String(), "JSON Lines": lines.String()}
}

// readRecords returns the good records of input, and what was said about the others.
func readRecords(input io.Reader) (good []string, complaints string, err error) {
	_, err = ReadFile(input, func(_ int64, r Record, bad error) error {
		if bad != nil {
			complaints += bad.Error() + "\n"
		} else {
			good = append(good, string(r.Key)+"="+string(r.Value))
		}
		return nil
	})
	return good, complaints, err
}

func TestACutGzipFileYieldsItsWholeRecords(t *testing.T) {
	for name, text := range numbered() {
		whole := zipped(t, text)
		all, _, _ := readRecords(strings.NewReader(text))
		for size := len(whole) - 1; size >= len(gzipMagic); size -= 1 + (len(whole)-size)/16 {
			var plain []byte
			if r, err := gzip.NewReader(strings.NewReader(whole[:size])); err == nil {
				plain, _ = io.ReadAll(r)
			}
			want, _, _ := readRecords(bytes.NewReader(plain))
			got, _, err := readRecords(strings.NewReader(whole[:size]))
			if !slices.Equal(got, want) || !slices.Equal(got, all[:len(got)]) {
				t.Fatalf("%s cut to %d bytes: %d records, want %d", name, size, len(got), len(want))
			}
			if !strings.Contains(fmt.Sprint(err), "truncated") {
				t.Fatalf("%s cut to %d bytes: %v", name, size, err)
			}
		}
	}
}

func TestAFlippedBitIsBlamedOnTheGzipFile(t *testing.T) {
	for name, text := range numbered() {
		whole := zipped(t, text)
		all, _, _ := readRecords(strings.NewReader(text))
		for at := 10; at < len(whole); at += 13 { // from the end of the header
			flipped := []byte(whole)
			flipped[at] ^= 1 << (at % 8)
			got, complaints, err := readRecords(bytes.NewReader(flipped))
			if err == nil && slices.Equal(got, all) {
				continue // the bit means nothing
			}
			if !strings.Contains(fmt.Sprint(err), "gzip -t") || strings.Contains(complaints, "edited") {
				t.Fatalf("%s, byte %d: %v, after %s", name, at, err, complaints)
			}
			if !slices.Equal(got, all[:min(len(got), len(all))]) && !strings.Contains(err.Error(), "may be wrong") {
				t.Fatalf("%s, byte %d: wrong records without a warning: %v", name, at, err)
			}
		}
	}
}

func TestWhatFollowsAGzipMember(t *testing.T) {
	member := zipped(t, recordLine+"\n")
	for _, c := range []struct {
		rest    string
		records int
		want    string
	}{
		{"\x00", 1, "<nil>"},
		{strings.Repeat("\x00", 10_000), 1, "<nil>"},
		{"\x00\x00" + member + "\x00", 2, "<nil>"},
		{zipped(t, "") + member, 2, "<nil>"},
		{"\n", 1, "other data follows"},
		{"\x00\x00 and a long trailer", 1, "other data follows"},
		{member[:5], 1, "truncated"},
	} {
		got, complaints, err := readRecords(strings.NewReader(member + c.rest))
		if len(got) != c.records || complaints != "" || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%.20q: %d records, %v, %s", c.rest, len(got), err, complaints)
		}
	}
}

func TestAReadErrorIsNotBlamedOnTheGzipFile(t *testing.T) {
	whole, failure := zipped(t, numbered()["dump"]), errors.New("input/output error")
	for _, size := range []int{5, len(whole) / 2, len(whole)} {
		_, _, err := readRecords(io.MultiReader(strings.NewReader(whole[:size]), iotest.ErrReader(failure)))
		if !errors.Is(err, failure) || strings.Contains(err.Error(), "gzip") {
			t.Errorf("after %d bytes: %v", size, err)
		}
	}
}

func TestDamageInsideAnIntactGzipFileIsReported(t *testing.T) {
	_, complaints, err := readRecords(strings.NewReader(zipped(t, "add a 0 0 1\r\nxy\r\n")))
	if err != nil || !strings.Contains(complaints, "stated 1 bytes") {
		t.Errorf("%v, %s", err, complaints)
	}
}
