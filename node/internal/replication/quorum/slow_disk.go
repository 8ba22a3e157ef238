package quorum

import "time"

// diskRetries is how often within the request timeout a mutation may return to a coordinator that had no stamp for it.
const diskRetries = 20

// awaitDisks is called when every coordinator has had the mutation. It reports whether some have refused only because
// their disks had not yet stored a reservation, and lets those have the mutation again. A coordinator cannot tell a
// slow disk from a hung one, so it refuses early, and the origin does the waiting. f.mu is held.
func (f *forward) awaitDisks(now time.Duration) bool {
	if f.slowDisks == 0 {
		return false
	}
	// A store with a full queue refuses at once.
	if now-f.legs[len(f.legs)-1].sent >= f.s.c.opts.Timeout/diskRetries {
		f.tried &^= f.slowDisks
		f.slowDisks = 0
	}
	return true
}
