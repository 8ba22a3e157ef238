package moveplan

import (
	"cmp"
	"crypto/md5"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"slices"
)

const (
	pymemcache   = "pymemcache"
	libmemcached = "libmemcached"
	ketama       = "libmemcached-ketama"
	dalli        = "dalli"
	other        = "other"

	pointsPerSource = 160
	defaultPort     = 11211
)

// Libraries are the values of Plan.Library. hashes.lua has a function for each.
var Libraries = []string{pymemcache, libmemcached, ketama, dalli, other}

// point is a position on a hash ring. Sources count from 1, as in Lua.
type point struct {
	position uint32
	source   int
}

// ring returns the sorted points of the library's hash ring, if it has one. All sources have the same weight.
func (p Plan) ring() (points []point) {
	for i, addr := range p.Sources {
		host, port := split(addr)
		name := fmt.Sprintf("%s:%d", host, port)
		switch p.Library {
		case dalli:
			for n := range pointsPerSource {
				sum := sha1.Sum(fmt.Appendf(nil, "%s:%d", name, n))
				points = append(points, point{binary.BigEndian.Uint32(sum[:]), i + 1})
			}
		case ketama:
			if port == defaultPort {
				name = host
			}
			for n := range pointsPerSource / 4 {
				sum := md5.Sum(fmt.Appendf(nil, "%s-%d", name, n))
				for part := range slices.Chunk(sum[:], 4) {
					points = append(points, point{binary.LittleEndian.Uint32(part), i + 1})
				}
			}
		}
	}
	slices.SortStableFunc(points, func(a, b point) int { return cmp.Compare(a.position, b.position) })
	return points
}
