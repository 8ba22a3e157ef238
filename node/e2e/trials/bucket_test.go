//go:build linux && (amd64 || arm64)

package trials

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"kai/backup/buckettest"
	"kai/node/internal/test/rig"
)

// trialBucket is a symbolic link to a directory, or a proxy in front of an S3 server.
type trialBucket struct {
	fault sync.Mutex // its faults take turns
	link  string

	server http.Handler
	faulty atomic.Pointer[http.HandlerFunc]
}

func (tr *trial) createBucket() {
	b := &trialBucket{}
	tr.bucket = b
	if tr.plan.has("bucket=dir") {
		tr.newDirectoryBucket()
		return
	}
	url, endpoint, _ := strings.Cut(buckettest.S3(tr.T), "endpoint=")
	var err error
	b.server, _, err = rig.NewUpstream(endpoint)
	tr.Check(err)
	tr.set("KAI_BACKUP_URL=" + url + "endpoint=" + tr.serve(b))
}

func (tr *trial) newDirectoryBucket() {
	tr.bucket.link = filepath.Join(tr.Dir, fmt.Sprint("bucket-", tr.serial.Add(1)))
	tr.must(os.Mkdir(tr.bucket.directory(), 0o700))
	tr.mountBucket(tr.bucket.directory())
	tr.set("KAI_BACKUP_URL=file://" + tr.bucket.link)
}

func (b *trialBucket) directory() string { return b.link + ".objects" }

func (tr *trial) mountBucket(target string) {
	link := tr.bucket.link
	tr.must(os.Symlink(target, link+".new"))
	tr.must(os.Rename(link+".new", link))
}

func (b *trialBucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r, cancel, err := rig.DetachRequest(r)
	if err != nil {
		return
	}
	defer cancel()
	if faulty := b.faulty.Load(); faulty != nil {
		(*faulty)(w, r)
	} else {
		b.server.ServeHTTP(w, r)
	}
}

// breakBucket serves S3 requests with a handler for a while, or points the link to another target.
func (tr *trial) breakBucket(t *turn, what, target string, handler http.HandlerFunc) {
	b := tr.bucket
	b.fault.Lock()
	defer b.fault.Unlock()
	tr.logf("the bucket %s", what)
	if b.faulty.Store(&handler); b.link != "" {
		tr.mountBucket(target)
	}
	time.Sleep(t.between(time.Second, 12*time.Second))
	if b.faulty.Store(nil); b.link != "" {
		tr.mountBucket(b.directory())
	}
	tr.logf("the bucket works again")
}

func (tr *trial) slowBucket(t *turn) {
	most := oneOf(t, 100*time.Millisecond, time.Second, 5*time.Second)
	tr.breakBucket(t, fmt.Sprint("delays requests by up to ", most), "", func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(rand.N(most))
		tr.bucket.server.ServeHTTP(w, r)
	})
}

// failingBucket fails some or all requests, before or after it has executed them.
func (tr *trial) failingBucket(t *turn) {
	share, executes := oneOf(t, .2, .6, 1), t.chance(.5)
	tr.breakBucket(t, "fails", os.DevNull, func(w http.ResponseWriter, r *http.Request) {
		if rand.Float64() > share {
			tr.bucket.server.ServeHTTP(w, r)
			return
		}
		if executes {
			tr.bucket.server.ServeHTTP(httptest.NewRecorder(), r)
		}
		http.Error(w, "the bucket is down", http.StatusServiceUnavailable)
	})
}

// missingBucket shows a mount point without its share, or lets S3 deny that the bucket exists.
func (tr *trial) missingBucket(t *turn) {
	mountPoint := filepath.Join(tr.Dir, "mount-point")
	tr.must(os.MkdirAll(mountPoint, 0o700))
	tr.breakBucket(t, "is missing", mountPoint, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, "<Error><Code>NoSuchBucket</Code></Error>") // the node may be gone
	})
}

// sharedBucket lets a cluster of another name, which keeps only one snapshot, use the same prefix.
func (tr *trial) sharedBucket(t *turn) {
	defer tr.attend()()
	tr.createSnapshot()
	n := tr.Nodes[len(tr.Nodes)-1]
	n.Env = []string{
		"KAI_CLUSTER=staging", "KAI_PARTITIONS=4", "KAI_MEMORY_LIMIT=256MiB", "KAI_BACKUP_KEEP=1",
		"KAI_BACKUP_URL=" + tr.setting("KAI_BACKUP_URL"), "KAI_BACKUP_KEY=" + tr.neighborKey(),
		rig.WiredSecret,
	}
	tr.must(n.Start())
	defer n.Kill()
	env := append(slices.Clone(n.Env), "KAI_ADMIN_LISTEN="+n.Admin())
	t.void = n.AwaitReady(20*time.Second) != nil ||
		tr.execute(kaiRun{command: "backup create", args: []string{"--wait", "20s"}, env: env}).code != 0
	time.Sleep(2 * time.Second) // it prunes after its snapshot
}

func (tr *trial) neighborKey() string {
	if tr.plan.has("key") {
		return strings.Repeat("A", 43) + "="
	}
	return ""
}

// checkRetention looks for the snapshots that the operator has taken. By default they are kept for a day.
func (tr *trial) checkRetention() {
	if !tr.plan.meets("!keep !snapshots=1m") || tr.ledger.WrongClocks {
		return
	}
	listed := tr.listSnapshots()
	for _, name := range tr.retained {
		if !listed[name] {
			tr.report(ruleRetention, "", name+" is gone")
		}
	}
}
