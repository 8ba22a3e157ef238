package due

import (
	"testing"
	"time"
)

func TestUntilIsLateByAFifthAtMost(t *testing.T) {
	var first, second Histogram
	for minute := range time.Duration(24 * 60) {
		first.Add((minute+1)*time.Minute, 600)
		second.Add((minute+1)*time.Minute, 400)
	}
	first.Add(30*24*time.Hour, 1<<40)
	first.Merge(&second)
	for _, minutes := range []int64{1, 7, 90, 24 * 60} {
		want := time.Duration(minutes) * time.Minute
		if got, ok := first.Until(1000 * minutes); !ok || got < want || got > want+want/5 {
			t.Errorf("the bytes of %v are due after %v, %v", want, got, ok)
		}
	}
	if wait, ok := first.Until(1000*24*60 + 1); ok {
		t.Errorf("bytes that are due in a month count after %v", wait)
	}
}
