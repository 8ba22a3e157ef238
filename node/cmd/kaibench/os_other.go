//go:build !linux

package main

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"
)

func zonesCommand(context.Context, []string, io.Writer, io.Writer) error {
	return errors.New("the zones command needs Linux")
}

func sessionsCommand(context.Context, []string, io.Writer, io.Writer) error {
	return errors.New("the sessions command needs Linux")
}

func inNamespace(string, func() error) error { return errors.New("network namespaces need Linux") }

func ownCPU() time.Duration { return 0 }

func makeDear(time.Duration) (time.Duration, error) { return 0, errors.New("-syscall: Linux only") }

func preciseSleep() {}

func sleep(d time.Duration) { time.Sleep(d) }

func childAttributes() *syscall.SysProcAttr { return nil }

// There are none everywhere: systems that wait go on working.
const (
	sigStop     = syscall.Signal(0)
	sigContinue = syscall.Signal(0)
)
