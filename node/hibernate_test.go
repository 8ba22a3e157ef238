package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"kai/node/internal/member"
	"kai/node/internal/test/testwait"
)

// TestSignalBeforeTheStart stops a node whose disk has writes that the bucket lacks, before it has made any request.
func TestSignalBeforeTheStart(t *testing.T) {
	t.Parallel()
	bucket := t.TempDir()
	env := map[string]string{
		"KAI_DATA_DIR": t.TempDir(), "KAI_ADVERTISE": "127.0.0.1", "KAI_PARTITIONS": "2",
		"KAI_BACKUP_URL": "file://" + bucket, "KAI_BACKUP_INTERVAL": "0", "KAI_DRAIN_TIMEOUT": "0s",
		"KAI_HIBERNATE": "false",
	}
	var first sync.WaitGroup
	addrs := bindAddrs(t, 4)
	stop := runNode(t, &first, addrs, env)
	testwait.Until(t, "the node stores keys", func() bool { return stores(addrs[0]) })
	stop()
	first.Wait()

	runStopped := func(url string) (hibernated bool, err error) {
		addrs := bindAddrs(t, 4)
		env["KAI_LISTEN"], env["KAI_GOSSIP_LISTEN"] = addrs[0], addrs[1]
		env["KAI_PEER_LISTEN"], env["KAI_ADMIN_LISTEN"] = addrs[2], addrs[3]
		env["KAI_HIBERNATE"], env["KAI_BACKUP_URL"] = "", url
		cfg, err := Load(env)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		err = Run(ctx, cfg, Options{
			Logger: slog.New(slog.DiscardHandler), Listeners: takeListeners(cfg),
			Spans: func() (ended, exported, failed uint64) { return 0, 0, 0 },
		})
		_, missing := os.Stat(filepath.Join(bucket, "clusters", cfg.Cluster, "00000001/hibernations/00000001/ENTERED"))
		return missing == nil, err
	}
	if hibernated, err := runStopped("file://" + t.TempDir()); hibernated || !errors.Is(err, member.ErrKeepDisk) {
		t.Errorf("without its bucket: hibernated %t, error %v", hibernated, err)
	}
	if hibernated, err := runStopped("file://" + bucket); !hibernated || err != nil {
		t.Errorf("with its bucket: hibernated %t, error %v", hibernated, err)
	}
}
