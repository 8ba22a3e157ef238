package backup

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
)

// versioned is a Source of 160-byte records that compress by half. Record i is in partition i % partitions.
type versioned struct {
	NoChangeIndex
	partitions int
	versions   []uint32
}

func (v *versioned) place(i int) (leaf int, sum uint64) {
	return int(rand.NewPCG(uint64(i), 1<<40).Uint64() % sizedLeaves), v.random(i).Uint64()
}

func (v *versioned) random(i int) *rand.PCG { return rand.NewPCG(uint64(i), uint64(v.versions[i])) }

func (v *versioned) Sums(_ context.Context, p int) ([]uint64, error) {
	sums := make([]uint64, sizedLeaves)
	for i := p; i < len(v.versions); i += v.partitions {
		leaf, sum := v.place(i)
		sums[leaf] += sum
	}
	return sums, nil
}

func (v *versioned) Records(_ context.Context, p int, leaves []int, yield func(Record) error, _ func() error) error {
	wanted, value := newLeafSet(leaves, sizedLeaves), make([]byte, 146)
	for i := p; i < len(v.versions); i += v.partitions {
		if leaf, sum := v.place(i); wanted[leaf] {
			random := v.random(i)
			for at := 0; at < 64; at += 8 {
				binary.LittleEndian.PutUint64(value[at:], random.Uint64())
			}
			if err := yield(Record{fmt.Appendf(nil, "key:%010d", i), value, leaf, sum}); err != nil {
				return err
			}
		}
	}
	return nil
}

// changeOnePercent takes a full snapshot, and one after each of several changes to 1 % of the records.
func changeOnePercent(t *testing.T, partitions, recordsEach, times int, each func(b *Bucket, full, next Done)) {
	_, b := newFaultBucket(1)
	v := &versioned{partitions: partitions, versions: make([]uint32, partitions*recordsEach)}
	r := rand.New(rand.NewPCG(3, 3))
	o := layered(b, v)
	o.Partitions, o.Leaves = partitions, sizedLeaves
	full := takeWith(t, o, "full")
	for i := range times {
		for range len(v.versions) / 100 {
			v.versions[r.IntN(len(v.versions))]++
		}
		each(b, full, takeWith(t, o, fmt.Sprint("next", i)))
	}
}

// The partitions are as large as those of one and ten million records. All uploaded bytes count.
func TestOnePercentChangeCostsThreePercent(t *testing.T) {
	for partitions, recordsEach := range map[int]int{64: 977, 8: 9770} {
		changeOnePercent(t, partitions, recordsEach, 3, func(_ *Bucket, full, next Done) {
			share := 100 * float64(next.Bytes) / float64(full.Bytes)
			if t.Logf("%d records a partition: %.2f %%", recordsEach, share); share > 3 {
				t.Errorf("%d bytes after %d", next.Bytes, full.Bytes)
			}
		})
	}
}
