//go:build !linux

package memcache

import "time"

func (*socket) lastSent() (age time.Duration, pending, known bool) { return 0, false, false }
func (*socket) queuedFor() (age time.Duration, hasInput bool)      { return 0, false }
func (*socket) inputAge() time.Duration                            { return 0 }
func (*socket) unread() int                                        { return 0 }
func (s *socket) broken() bool                                     { return s.writeErr != nil }
func (*socket) silenceBeforeClose() time.Duration                  { return 0 }

// disconnect ends the input. BSD systems answer further data with a reset.
func (s *socket) disconnect() {
	if half, ok := s.nc.(interface{ CloseRead() error }); ok {
		_ = half.CloseRead() // it fails only if the connection has ended
	}
}

func (*socket) unsent() int      { return 0 }
func (*socket) limitUnsent(bool) {}
