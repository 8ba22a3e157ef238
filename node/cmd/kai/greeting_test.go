package main

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestGreetingHidesOnlyRoutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		g := &greeting{out: new(strings.Builder)}
		logger := slog.New(greetingHandler{slog.NewTextHandler(&log, nil), g}).With("self", "a")
		expect := func(when string, level slog.Level, message string, shown bool) {
			t.Helper()
			log.Reset()
			logger.Log(t.Context(), level, message)
			if (log.Len() > 0) != shown {
				t.Errorf("%s, %s %q is logged as %q", when, level, message, log.String())
			}
		}
		g.busy()
		expect("at the start", slog.LevelInfo, "progress", false)
		expect("at the start", slog.LevelWarn, "the disk is nearly full", true)
		time.Sleep(quietFor)
		expect("in a slow start", slog.LevelInfo, "progress", true)
		g.ready()
		time.Sleep(time.Hour)
		expect("while it serves", slog.LevelInfo, "progress", false)
		g.busy()
		expect("in a stop", slog.LevelWarn, unsavedWarning, false)
		expect("in the stop of a cluster's member", slog.LevelError, unsavedWarning, true)
	})
}
