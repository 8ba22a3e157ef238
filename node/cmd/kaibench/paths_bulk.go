package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// bulk imports a file into a new cluster, exports it, and restores its snapshot into another new cluster. It measures
// the selected rows whose names end with suffix.
func (p pathsPlan) bulk(ctx context.Context, build int, suffix string, table *pathsTable) error {
	selected := func(name string) bool { return slices.Contains(p.rows, name+suffix) }
	if !selected("import") && !selected("export") && !selected("restore") {
		return nil
	}
	data := p.small
	if suffix == large {
		data = p.large
	}
	c, err := p.start(ctx, build)
	defer c.close()
	if err != nil {
		return err
	}
	lines, input, output := data.lines(), filepath.Join(c.dir, "in.jsonl"), filepath.Join(c.dir, "out.jsonl")
	if err := os.WriteFile(input, bytes.Join(lines, nil), 0o600); err != nil {
		return err
	}
	// kai runs a command of the build, and records it as a turn if name is a selected row.
	kai := func(name string, on *scaleCluster, args ...string) error {
		cmd := exec.CommandContext(ctx, on.binary, args...)
		cmd.Env = append(baseEnv(), "KAI_LISTEN="+on.targets[0], "KAI_ADMIN_LISTEN="+on.admins[0])
		servers, began := on.cpu(), time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("kai %s: %w: %s", shellJoin(args), err, out)
		}
		if client := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(); selected(name) {
			turn := pathTurn{int64(data.records), data.value, time.Since(began), on.cpu() - servers, client}
			table.add(name+suffix, build, turn)
		}
		return nil
	}
	export := func(name string, from *scaleCluster) error {
		if err := kai(name, from, "export", output); err != nil {
			return err
		}
		exported, err := os.ReadFile(output)
		return errors.Join(err, sameLines(exported, lines))
	}
	if err := kai("import", c, "import", input); err != nil {
		return err
	}
	if err := export("export", c); err != nil || !selected("restore") {
		return err
	}
	if _, _, err := c.snapshot(ctx, "paths"); err != nil {
		return err
	}
	if err := c.destroyNodes(); err != nil {
		return err
	}
	empty, err := p.start(ctx, build)
	defer empty.close()
	if err == nil {
		err = kai("restore", empty, "backup", "restore", "paths", "--url", "file://"+c.bucket())
	}
	if err != nil {
		return err
	}
	return export("the check of the restore", empty)
}

// lines returns the records as kai export writes them, in sorted order. Random text and random bytes alternate.
func (d pathData) lines() (lines [][]byte) {
	source := rand.NewChaCha8([32]byte{})
	for n := range uint32(d.records) {
		field, value := "value", make([]byte, d.value)
		if n%2 == 0 {
			value = printable(rand.New(source), d.value)
		} else {
			_, _ = source.Read(value[1:]) // never fails; the zero byte makes the value binary
			field, value = "value_base64", base64.StdEncoding.AppendEncode(nil, value)
		}
		lines = append(lines, fmt.Appendf(nil, `{"key":"%s","%s":"%s"}`+"\n", appendKey(nil, n), field, value))
	}
	return lines
}

// sameLines checks that an export has exactly the sorted lines of want, in any order, beside the key of system.wake.
func sameLines(export []byte, want [][]byte) error {
	got := slices.DeleteFunc(slices.SortedFunc(bytes.Lines(export), bytes.Compare), func(line []byte) bool {
		return bytes.HasPrefix(line, []byte(`{"key":"`+keyPrefix+`awake"`))
	})
	if !slices.EqualFunc(got, want, bytes.Equal) {
		return fmt.Errorf("the %d exported records differ from the %d imported ones", len(got), len(want))
	}
	return nil
}
