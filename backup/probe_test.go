package backup

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob"
)

func TestProbePassesAndLeavesOnlyTheConditionalObject(t *testing.T) {
	everyBucket(t, func(t *testing.T, b *Bucket) {
		check(t, Probe(t.Context(), b))
		check(t, Probe(t.Context(), b))
		objects, _, err := b.ListPage(t.Context(), blob.FirstPageToken, 10, nil)
		if err != nil || len(objects) != 1 || objects[0].Key != conditionalKey {
			t.Errorf("the bucket holds %d objects: %v", len(objects), err)
		}
	})
}

func TestProbeNamesWhatFails(t *testing.T) {
	for want, fault := range map[string]func(*faultBucket){
		"cannot write": func(f *faultBucket) { f.never = conditionalKey },
		"cannot list":  func(f *faultBucket) { f.hangs = true },
	} {
		synctest.Test(t, func(t *testing.T) {
			f, b := newFaultBucket(1)
			fault(f)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := Probe(ctx, b); err == nil || !strings.HasPrefix(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}
