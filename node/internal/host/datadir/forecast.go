package datadir

import (
	"slices"
	"time"
)

const (
	// forecastStep is the time that one low stands for. forecastSteps of them are kept, which is six hours.
	forecastStep  = 5 * time.Minute
	forecastSteps = 72
	// recentSteps is an hour, the usual time between two purges.
	recentSteps = 12
)

// forecast extrapolates the room on a disk. Purges and compactions free space in bursts, so it compares the least room
// of the last hour with the least before that.
type forecast struct {
	lows []int64 // oldest first; the last one may still fall
	ends time.Time
}

func (f *forecast) add(now time.Time, room int64) {
	if now.Before(f.ends) {
		f.lows[len(f.lows)-1] = min(f.lows[len(f.lows)-1], room)
		return
	}
	f.lows, f.ends = append(f.lows[max(0, len(f.lows)-forecastSteps+1):], room), now.Add(forecastStep)
}

// fullIn returns the time until room is used up, or 0 if the room does not shrink.
func (f *forecast) fullIn(room int64) time.Duration {
	recent := min(len(f.lows)/2, recentSteps)
	if recent < 2 || room <= 0 {
		return 0
	}
	split := len(f.lows) - recent
	lost := slices.Min(f.lows[:split]) - slices.Min(f.lows[split:])
	if lost <= 0 {
		return 0
	}
	const longest = 365 * 24 * time.Hour
	in := float64(room) / float64(lost) * float64(recent) * float64(forecastStep)
	if in > float64(longest) {
		return 0
	}
	return time.Duration(in)
}
