package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// startS3 serves a directory as a bucket, behind the system's round trip. It returns the settings for using it.
func (s *system) startS3(ctx context.Context, binary, dir string) (settings []string, err error) {
	if _, err := exec.LookPath(binary); err != nil {
		return nil, fmt.Errorf("%s was not found; run make servers or set -server", binary)
	}
	addrs, err := s.reserve(2)
	if err == nil {
		s.counts = addrs[1]
		err = s.delayPeers(ctx, addrs[:1])
	}
	if err != nil {
		return nil, err
	}
	listen, secret := s.peerListen(addrs[0]), rand.Text()
	cmd := exec.Command(binary, "--quiet", "--keep-alive", "--port", listen, "posix", filepath.Dir(dir))
	cmd.Env = []string{"ROOT_ACCESS_KEY=kaibench", "ROOT_SECRET_KEY=" + secret}
	if err := s.run("s3", cmd); err != nil {
		return nil, err
	}
	err = s.await(ctx, time.Minute, []string{listen}, func(ctx context.Context, addr string) bool {
		nc, err := dialTarget(ctx, addr)
		return err == nil && nc.Close() == nil
	})
	return []string{
		"KAI_BACKUP_URL=s3://" + filepath.Base(dir) +
			"?region=us-east-1&use_path_style=true&endpoint=http://" + addrs[0],
		"AWS_ACCESS_KEY_ID=kaibench", "AWS_SECRET_ACCESS_KEY=" + secret, "AWS_SESSION_TOKEN=", "AWS_PROFILE=",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=/dev/null", "AWS_SHARED_CREDENTIALS_FILE=/dev/null",
	}, err
}

// generateSnapshot writes a snapshot of the records that a load of count keys would leave. That takes seconds, where
// a load through clients takes minutes.
func generateSnapshot(
	ctx context.Context, b *backup.Bucket, f ring.Founding, count, value int,
) (*backup.Manifest, error) {
	l := Load{Targets: []string{""}, Conns: 1, ValueBytes: value, Compressible: true}
	source := generated{keys: make([][]uint32, f.Partitions), values: l.clients()[0], first: record.Ticks(time.Now())}
	source.first -= uint64(count)
	var name []byte
	for key := range uint32(count) {
		name = appendKey(name[:0], key)
		p := ring.PartitionOf(ring.Hash(name), f.Partitions)
		source.keys[p] = append(source.keys[p], key)
	}
	done, err := backup.New(backup.Options{
		Bucket: b, Cluster: f.ClusterID, Node: "kaibench", Partitions: f.Partitions, Leaves: archive.Leaves,
		Source: source, IsUserRecord: archive.IsUserRecord, Patience: archive.Patience, Look: time.Second,
		Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, "generated", func(int) time.Duration { return 0 })
	return done.Manifest, err
}

// generated is a backup.Source of the load generator's keys and values.
type generated struct {
	backup.NoChangeIndex
	keys   [][]uint32 // by partition
	values *client
	first  uint64 // the time of key 0, in ticks
}

func (g generated) ballot(key uint32) record.Ballot {
	return record.Ballot{Epoch: 1, Stamp: record.NewStamp(g.first+uint64(key), 1)}
}

// Sums implements backup.Source.
func (g generated) Sums(_ context.Context, p int) ([]uint64, error) {
	sums := make([]uint64, archive.Leaves)
	var name []byte
	for _, key := range g.keys[p] {
		name = appendKey(name[:0], key)
		hash := ring.Hash(name)
		sums[message.Leaf(hash)] += message.Term(hash, g.ballot(key))
	}
	return sums, nil
}

// Records implements backup.Source. A snapshot without a parent asks for all leaves that have records.
func (g generated) Records(_ context.Context, p int, _ []int, yield func(backup.Record) error, _ func() error) error {
	var out backup.Record
	r := record.Record{Kind: record.Value}
	for _, key := range g.keys[p] {
		r.Ballot, r.Value = g.ballot(key), g.values.appendValue(r.Value[:0], key)
		r.Version, r.CAS = r.Ballot.Stamp, r.Ballot.Stamp
		out.Key = appendKey(out.Key[:0], key)
		hash := ring.Hash(out.Key)
		out.Value = record.Append(out.Value[:0], out.Key, &r)
		out.Leaf, out.Sum = message.Leaf(hash), message.Term(hash, r.Ballot)
		if err := yield(out); err != nil {
			return err
		}
	}
	return nil
}
