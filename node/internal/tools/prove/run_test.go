//go:build unix

package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
)

func TestOnlyTheAccountNumberConfirms(t *testing.T) {
	for answer, want := range map[string]bool{
		"": false, "\n": false, "yes\n": false, "12345678901\n": false, " 123456789012\r\n": true, "123456789012": true,
	} {
		if confirmed(strings.NewReader(answer), "123456789012") != want {
			t.Errorf("the answer %q should confirm: %t", answer, want)
		}
	}
}

func TestRecordMustNameOneRun(t *testing.T) {
	for _, name := range []string{"", "kai", "kai-prove-", "kai-prove-*"} {
		r := &run{identity{Name: name}, newProgress(io.Discard), t.TempDir()}
		check(t, os.MkdirAll(r.root(), 0o700))
		check(t, r.save())
		_, err := r.load()
		contains(t, fmt.Sprint(err), "is damaged")
	}
}

func TestRemovalLeavesALiveRunAlone(t *testing.T) {
	dir := t.TempDir()
	held, err := lock(dir)
	check(t, err)
	contains(t, fmt.Sprint(start(dir, true)), "wait for it to end")
	check(t, held.Close())
	check(t, start(dir, true))
}
