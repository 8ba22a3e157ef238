package main

import (
	"bytes"
	"context"
	"os"
	"strings"
	"syscall"
	"testing"

	"kai/node"
)

func TestTheLogNamesTheSignal(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var log bytes.Buffer
	stoppedBy := make(chan os.Signal, 1)
	run := func(context.Context, node.Config, node.Options) error {
		stoppedBy <- syscall.SIGHUP
		cancel()
		return nil
	}
	a := app{stdout: &log, stderr: &log, environ: map[string]string{}, run: run, stoppedBy: stoppedBy}
	if code := a.main(ctx, []string{"node"}); code != exitOK || !strings.Contains(log.String(), `"signal":"SIGHUP"`) {
		t.Errorf("exit code %d after:\n%s", code, &log)
	}
}
