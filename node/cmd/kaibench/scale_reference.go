package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// The names of the reference figures, after a sizeName.
const (
	redisRow = ": Redis full synchronization"
	copyRow  = ": file copy"
)

// references measures how fast Redis and a file copy move the records of each size.
func (p scalePlan) references(ctx context.Context, report reporter, out io.Writer) (failures error) {
	measure := func(row string, run func(context.Context, int) (time.Duration, error)) {
		for _, count := range p.sizes {
			name := sizeName(count) + row
			report.notef("%s", name)
			took, err := run(ctx, count)
			if err != nil {
				failures = errors.Join(failures, fmt.Errorf("%s: %w", name, err))
				return
			}
			rate := float64(count) / took.Seconds()
			report.record(name+", records/s", rate)
			report.record(name+", MiB/s", rate*recordBytes(smallValue)/(1<<20))
		}
	}
	if p.wants("redis") {
		version, err := exec.CommandContext(ctx, p.redis, "--version").Output()
		if err != nil {
			_, _ = fmt.Fprintf(out,
				"Redis is left out (%v); install it (apt-get install redis-server) or set -redis\n", err)
		} else {
			name, _, _ := strings.Cut(string(version), " sha=")
			_, _ = fmt.Fprintln(out, strings.TrimSpace(name))
			measure(redisRow, p.redisSync)
		}
	}
	if p.wants("copy") {
		measure(copyRow, p.fileCopy)
	}
	return failures
}

// smallValues returns an unconnected client, which generates the values of a load.
func smallValues() *client {
	return Load{Targets: []string{""}, Conns: 1, ValueBytes: smallValue, Compressible: true}.clients()[0]
}

// fileCopy returns the time to copy and sync a file that is as large as count records. It is in the page cache.
func (p scalePlan) fileCopy(ctx context.Context, count int) (took time.Duration, err error) {
	dir, err := os.MkdirTemp(p.dir, "kaibench-copy-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	from, err := os.Create(filepath.Join(dir, "from"))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	w, values, row := bufio.NewWriterSize(from, 1<<20), smallValues(), make([]byte, int(recordBytes(smallValue)))
	for key := range uint32(count) {
		values.appendValue(appendKey(row[:0], key), key)
		_, _ = w.Write(row) // Flush reports an error
	}
	if err := errors.Join(w.Flush(), from.Sync(), ctx.Err()); err != nil {
		return 0, err
	}
	began := time.Now()
	to, err := os.Create(filepath.Join(dir, "to"))
	if err != nil {
		return 0, err
	}
	// Plain reads and writes: with copy_file_range, some file systems would share the blocks.
	source := io.NewSectionReader(from, 0, int64(count*len(row)))
	_, err = io.CopyBuffer(struct{ io.Writer }{to}, source, make([]byte, 1<<20))
	err = errors.Join(err, to.Sync(), to.Close())
	return time.Since(began), err
}

// redisSync returns the time from REPLICAOF until a new replica of an idle primary has all of count keys.
func (p scalePlan) redisSync(ctx context.Context, count int) (took time.Duration, err error) {
	s := &system{name: "redis", keep: p.keep}
	defer s.close()
	if s.dir, err = os.MkdirTemp(p.dir, "kaibench-redis-"); err != nil {
		return 0, err
	}
	if s.targets, err = s.reserve(2); err != nil {
		return 0, err
	}
	for i, name := range []string{"primary", "replica"} {
		host, port, _ := net.SplitHostPort(s.targets[i])
		// By default the primary waits five seconds for further replicas.
		cmd := exec.Command(p.redis, "--bind", host, "--port", port, "--dir", s.dir, "--dbfilename", name+".rdb",
			"--save", "", "--repl-diskless-sync-delay", "0")
		if err := s.run(name, cmd); err != nil {
			return 0, err
		}
	}
	answers := func(command, want string) probe {
		return func(ctx context.Context, addr string) bool { return redisExpect(ctx, addr, command, want) == nil }
	}
	if err := s.await(ctx, 10*time.Second, s.targets, answers("PING", "+PONG")); err != nil {
		return 0, err
	}
	if err := redisLoad(ctx, s.targets[0], count); err != nil {
		return 0, err
	}
	host, port, _ := net.SplitHostPort(s.targets[0])
	began := time.Now()
	if err := redisExpect(ctx, s.targets[1], "REPLICAOF "+host+" "+port, "+OK"); err != nil {
		return 0, err
	}
	// A replica refuses DBSIZE while it loads.
	err = s.await(ctx, p.moveLimit, s.targets, answers("DBSIZE", ":"+strconv.Itoa(count)))
	return time.Since(began), err
}

// redisExpect sends one inline command and checks its one-line reply.
func redisExpect(ctx context.Context, addr, command, want string) error {
	nc, err := dialTarget(ctx, addr)
	if err != nil {
		return err
	}
	defer func() { _ = nc.Close() }()
	return redisExchange(nc, bufio.NewReader(nc), []byte(command+"\r\n"), want)
}

func redisExchange(nc net.Conn, in *bufio.Reader, command []byte, want string) error {
	if err := nc.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return err
	}
	if _, err := nc.Write(command); err != nil {
		return err
	}
	reply, err := in.ReadString('\n')
	if reply = strings.TrimSpace(reply); err == nil && reply != want {
		err = fmt.Errorf("redis answered %q instead of %q", reply, want)
	}
	return err
}

// redisLoad stores the keys and values of a load.
func redisLoad(ctx context.Context, addr string, count int) error {
	nc, err := dialTarget(ctx, addr)
	if err != nil {
		return err
	}
	defer func() { _ = nc.Close() }()
	const batch = 1000
	in, values := bufio.NewReader(nc), smallValues()
	keyHead, valueHead := fmt.Sprintf("$%d\r\n", keyLen), fmt.Sprintf("\r\n$%d\r\n", smallValue)
	var command []byte
	for from := 0; from < count && err == nil; from += batch {
		n := min(batch, count-from)
		command = fmt.Appendf(command[:0], "*%d\r\n$4\r\nMSET\r\n", 1+2*n)
		for key := uint32(from); key < uint32(from+n); key++ {
			command = append(appendKey(append(command, keyHead...), key), valueHead...)
			command = append(values.appendValue(command, key), crlf...)
		}
		err = errors.Join(redisExchange(nc, in, command, "+OK"), ctx.Err())
	}
	return err
}
