package memcache

import (
	"os"
	"syscall"
	"testing"
)

func TestSpoolReturnsSpaceAroundBlocksInUse(t *testing.T) {
	s := &NewServer(withSpool(t, Options{Store: newModel()}, 1<<30)).spool
	var burst, stalled spooled
	kept := noise(4 * spoolBlock)
	for round := range 2 { // the second one fills the holes
		for i := range 2 {
			part := kept[(2*round+i)*spoolBlock:][:spoolBlock]
			if !s.append(&burst, []byte(noise(100*spoolBlock))) || !s.append(&stalled, []byte(part)) {
				t.Fatal("the spool refuses")
			}
		}
		s.truncate(&burst, 0)
		s.trim()
		s.trim()
		info, err := s.file.(*os.File).Stat()
		if err != nil {
			t.Fatal(err)
		}
		if taken := info.Sys().(*syscall.Stat_t).Blocks * 512; taken > 20*spoolBlock || s.blocks > 204 {
			t.Errorf("the file takes %d bytes, and is %d blocks long", taken, s.blocks)
		}
	}
	got := make([]byte, len(kept))
	if err := s.read(&stalled, 0, got); err != nil || string(got) != kept {
		t.Errorf("the blocks in use have changed: %v", err)
	}
	s.truncate(&stalled, 0)
	if s.trim(); s.file != nil {
		t.Error("the file stays open")
	}
}
