package datactl

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"strings"
	"testing"
)

func zipped(t *testing.T, text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := w.Write([]byte(text)); err != nil || w.Close() != nil {
		t.Fatal("cannot compress")
	}
	return b.String()
}

const recordLine = `{"key":"theme","value":"dark"}`

func TestDumps(t *testing.T) {
	const dump = "add a 7 4000000000 30\r\n" + recordLine + "\r\nadd b 0 0 16\r\n\xff\nadd c 0 0 1\r\nx\r\n" +
		"set empty 0 60 0\r\n\r\n"
	const want = "[1: a=" + recordLine + " 7 4000000000 3: b=\xff\nadd c 0 0 1\r\nx 0 0 7: empty= 0 60]"
	for name, input := range map[string]string{
		"clean": dump, "BOM": "\ufeff" + dump, "gzip": zipped(t, dump),
		"no last line end": strings.TrimSuffix(dump, "\r\n"),
		"two gzip members": zipped(t, dump[:40]) + zipped(t, dump[40:]),
		"with stderr":      dump + "Dumping memcache contents\n  Number of buckets: 1\nDumping bucket 1\n",
	} {
		if got := fmt.Sprint(parse(t, input)); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	if got := fmt.Sprint(parse(t, "Dumping memcache contents\nadd a 0 0 1\nx\n")); got != "[2: a=x 0 0]" {
		t.Errorf("with line feeds: got %q", got)
	}
}

func TestADumpEndsAtItsDamage(t *testing.T) {
	const good = "add a 0 0 1\r\nx\r\n"
	for rest, want := range map[string]string{
		"add b 0 0 5\r\nxy":                   "truncated",
		"add b 0 0 1\r\nxy\r\n" + good:        "stated 1 bytes",
		"add b 0 0 2\r\nx\r\n\r\n" + good:     "stated 2 bytes", // the value's line feed was converted
		"add b 0 0 9999999999\r\n" + good:     "exceeds 64 MiB",
		recordLine + "\n" + good:              "expected",
		strings.Repeat("x", 100_000) + "\n\n": "expected",
	} {
		got := parse(t, good+rest)
		if len(got) != 2 || got[0] != "1: a=x 0 0" || !strings.HasPrefix(got[1], "3: ") ||
			!strings.Contains(got[1], want) {
			t.Errorf("%.40q: got %q, want %q on line 3", rest, got, want)
		}
	}
	if got := parse(t, "add b 4294967296 0 1\r\nx\r\n"+good); len(got) != 2 || got[1] != "3: a=x 0 0" {
		t.Errorf("bad flags must cost only their record: got %q", got)
	}
}

func TestNothingIsTakenFromOtherFormats(t *testing.T) {
	for start, want := range map[string]string{
		"key,value\n":                 "not a JSON object",
		"VALUE a 0 30\r\n":            "not a JSON object",
		"[\n":                         "jq -c",
		"{\n\"items\": [\n":           "one object per line",
		recordLine + ",\n":            "without commas",
		"key=a exp=-1 la=1 cas=1\n":   "without their values",
		"\x28\xb5\x2f\xfd\n":          "zstd",
		zipped(t, "key,value\n"+"\n"): "gzip",
	} {
		if got := parse(t, start+recordLine+"\n"); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%q: got %q, want only an error with %q", start, got, want)
		}
	}
}

func TestALeadingCommentCostsOnlyItsLine(t *testing.T) {
	got := parse(t, "# users\n// all of them\n"+recordLine+"\n")
	if len(got) != 3 || !strings.HasPrefix(got[0], "1: not a JSON object") || got[2] != "3: theme=dark 0 0" {
		t.Errorf("got %q", got)
	}
	got = parse(t, "# users\nkey,value\n"+recordLine+"\n")
	if len(got) != 2 || !strings.HasPrefix(got[1], "nothing was imported") {
		t.Errorf("before another format: got %q", got)
	}
}

func TestATruncatedGzipFileIsAnError(t *testing.T) {
	for _, text := range []string{recordLine + "\n", "add a 0 0 1\r\nx\r\n"} {
		whole := zipped(t, strings.Repeat(text, 1000))
		for _, size := range []int{2, len(whole) / 2, len(whole) - 1} {
			if got := parse(t, whole[:size]); !strings.Contains(got[len(got)-1], "cannot decompress") {
				t.Errorf("%q cut to %d bytes ends with %q", text, size, got[len(got)-1])
			}
		}
	}
}

func TestCarriageReturnsAsLineEndsAreNamed(t *testing.T) {
	const line = recordLine + "\r"
	for _, input := range []string{line + line, line + "\r " + recordLine, "# users\r" + line} {
		if got := parse(t, input); len(got) != 1 || !strings.Contains(got[0], "carriage return") {
			t.Errorf("%q: got %q", input, got)
		}
	}
	if got := parse(t, strings.Replace(line, ",", ",\r", 1)); fmt.Sprint(got) != "[1: theme=dark 0 0]" {
		t.Errorf("as white space in an object: got %q", got)
	}
}
