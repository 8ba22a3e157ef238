package datadir

import (
	"slices"
	"time"
)

const (
	// forecastStep is the time that one peak stands for. forecastSteps of them are kept, which is six hours.
	forecastStep  = 5 * time.Minute
	forecastSteps = 72
)

// forecast extrapolates the room on a disk. Purges and compactions free space in bursts, so it compares the most room
// that there was in the first and in the second half of its history.
type forecast struct {
	peaks []int64 // oldest first; the last one may still rise
	ends  time.Time
}

func (f *forecast) add(now time.Time, room int64) {
	if now.Before(f.ends) {
		f.peaks[len(f.peaks)-1] = max(f.peaks[len(f.peaks)-1], room)
		return
	}
	f.peaks, f.ends = append(f.peaks[max(0, len(f.peaks)-forecastSteps+1):], room), now.Add(forecastStep)
}

// fullIn returns the time until room is used up, or 0 if the room does not shrink.
func (f *forecast) fullIn(room int64) time.Duration {
	half := len(f.peaks) / 2
	if half < 2 || room <= 0 {
		return 0
	}
	peaks := f.peaks[len(f.peaks)-2*half:]
	lost := slices.Max(peaks[:half]) - slices.Max(peaks[half:])
	if lost <= 0 {
		return 0
	}
	const longest = 365 * 24 * time.Hour
	in := float64(room) / float64(lost) * float64(half) * float64(forecastStep)
	if in > float64(longest) {
		return 0
	}
	return time.Duration(in)
}
