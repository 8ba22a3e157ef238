package badgertable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestTableWhoseMarkCannotBeReadIsKept(t *testing.T) {
	dir := t.TempDir()
	built := filepath.Join(dir, "table.1")
	// A link to itself makes Stat fail with another error than absence.
	if err := errors.Join(os.Mkdir(built, 0o700), os.Symlink(wholeName, filepath.Join(built, wholeName))); err != nil {
		t.Fatal(err)
	}
	if chosen, err := tableDir(dir); err == nil {
		t.Errorf("chose %s", chosen)
	}
	if _, err := os.Stat(built); err != nil {
		t.Errorf("the table was removed: %v", err)
	}
}
