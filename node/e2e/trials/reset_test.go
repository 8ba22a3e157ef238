//go:build linux && (amd64 || arm64)

package trials

import (
	"time"

	"kai/node/internal/test/rig"
)

// awaitReset reports whether a reset follows the orderly close that the client has read. An empty write fails after a
// reset, but sends nothing that could cause one.
func awaitReset(c *rig.Client) bool {
	_ = c.Conn.SetDeadline(time.Time{}) // the write fails too
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if _, err := c.Conn.Write(nil); err != nil {
			return true
		}
	}
	return false
}
