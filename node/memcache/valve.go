package memcache

const (
	// While the node sheds load, the listen queue closes at longQueue connections, and opens again at shortQueue.
	shortQueue, longQueue = 4, 16
	// narrowest limits the narrowing of a valve, which then admits one attempt in 64.
	narrowest = 6
)

// valve decides which share of the attempts to connect the listen queue admits while the node sheds load. Closing a
// long queue is not enough: a busy node sees its length late, when it holds far more connections than the node can
// take. Their clients time out, and each then costs more than a request.
//
// A valve begins closed, so the backlog from before the shedding does not narrow it.
type valve struct {
	open     bool
	narrowed int // an open valve admits one attempt in 1<<narrowed
	length   int // of the queue, when it was last seen
}

// see takes the queue's length. The valve is narrowed as far as the queue has overshot.
func (v *valve) see(length int) {
	v.length = length
	switch {
	case length <= shortQueue:
		v.open = true
	case length >= longQueue && v.open:
		v.open = false
		for ; length >= 2*longQueue && v.narrowed < narrowest; length /= 2 {
			v.narrowed++
		}
	}
}

// widen doubles the share if the queue is short. It is called at each sweep.
func (v *valve) widen() {
	if v.length <= shortQueue && v.narrowed > 0 {
		v.narrowed--
	}
}

func (v *valve) share() float64 {
	if !v.open {
		return 0
	}
	return 1 / float64(int(1)<<v.narrowed)
}
