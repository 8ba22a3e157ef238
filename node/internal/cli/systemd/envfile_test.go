package systemd

import (
	"maps"
	"strings"
	"testing"
)

type variables = map[string]string

// The expected variables are those that systemd 252 gives a service.
func TestParseEnvironment(t *testing.T) {
	for _, c := range []struct {
		text    string
		want    variables
		warning string
	}{
		{"", variables{}, ""},
		{"A=s3://b?region=r&prefix=kai/\n", variables{"A": "s3://b?region=r&prefix=kai/"}, ""},
		{"# A=1\n ; A=2\n\n#\xff\nB=\n", variables{"B": ""}, ""},
		{" A\t = 1 2 \r\nB=3\rC=4", variables{"A": "1 2", "B": "3", "C": "4"}, ""},
		{"A=1\nA=2", variables{"A": "2"}, ""},
		{"A=1 # $B `c` 'd'", variables{"A": "1 # $B `c` 'd'"}, ""},
		{`A=' \"$B '`, variables{"A": ` \"$B `}, ""},
		{`A="\"\\\$\n"`, variables{"A": `"\$\n`}, ""},
		{`A="a" 'b' c "d" #e`, variables{"A": `abc "d" #e`}, ""},
		{"A='1\n2'\nB=\"3\\\n4\"", variables{"A": "1\n2", "B": "34"}, ""},
		{"A=\"x\\\r\ny\"", variables{"A": "x\\\r\ny"}, ""},
		{"A=x\\\n y\nB=\\é", variables{"A": "x y", "B": "é"}, ""},
		{"A=x\\  \nB= \\ y\nC=z \\", variables{"A": "x ", "B": " y", "C": "z "}, ""},
		{"A=a\x01\ufeff", variables{"A": "a\x01\ufeff"}, ""},
		{"# c\\\r\nA=1\r\n# c\\\\\nB=2\n# c\\\n# d\n", variables{"A": "1", "B": "2"}, ""},

		{"A=x\\\r\nhunter2\r\n", variables{"A": "x"}, "line 2 is ignored"},
		{"A=1\rhunter2\xff", variables{"A": "1"}, "line 2 is ignored"},
		{"export A=hunter2\nB=2", variables{"B": "2"}, "line 1 is ignored"},
		{"\ufeffA=hunter2\nB=2", variables{"B": "2"}, "line 1 is ignored"},
		{"=A='hunter2\n'\nB=2", variables{"B": "2"}, "line 1 is ignored"},
		{"\nA=\"x\nB=hunter2\n", variables{"A": "x\nB=hunter2\n"}, "line 2 opens a quote"},
		{`A="x\`, variables{"A": "x"}, "line 1 opens a quote"},
	} {
		got, warnings, err := ParseEnvironment(c.text)
		warned := strings.Join(warnings, "\n")
		if err != nil || !maps.Equal(got, c.want) {
			t.Errorf("%q: got %q (%v), want %q", c.text, got, err, c.want)
		}
		if !strings.HasPrefix(warned, c.warning) || c.warning == "" && warned != "" ||
			strings.Contains(warned, "hunter") {
			t.Errorf("%q: the warnings are %q, want %q", c.text, warned, c.warning)
		}
	}
}

func TestParseEnvironmentRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"\xff\xfeA\x00=\x001\x00": "line 1 has a NUL byte",
		"A=1\nB=hunter2\xff":      "line 2 is not valid UTF-8",
		"A=hunter2\ufffe":         "line 1 is not valid UTF-8",
		"A=hunter2\ufdd0":         "line 1 is not valid UTF-8",
		"# c\\\nA=hunter2":        "line 1 is a comment that ends in a backslash",
	} {
		_, _, err := ParseEnvironment(text)
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
