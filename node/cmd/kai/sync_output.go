package main

import (
	"io"
	"io/fs"
	"os"
)

// syncOutput makes output durable that went to a block device, or to a file that the shell has opened. Pipes and
// terminals have nothing to sync.
func syncOutput(w io.Writer) error {
	f, ok := w.(*os.File)
	if !ok {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Mode().IsRegular() || info.Mode().Type() == fs.ModeDevice {
		return f.Sync()
	}
	return nil
}
