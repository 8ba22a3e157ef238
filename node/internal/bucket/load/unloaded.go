package load

import (
	"encoding/json"
	"errors"
	"slices"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
)

// Unloaded returns the partitions whose records a stopped node had yet to load from its cluster's initial snapshot.
// initial has the first configuration of each partition.
func Unloaded(
	meta func(name string) ([]byte, error), f ring.Founding, initial []ring.Configuration, self ring.NodeID,
) (unloaded map[ring.Partition]bool, err error) {
	unloaded = map[ring.Partition]bool{}
	if f.Snapshot == "" {
		return unloaded, nil
	}
	read := func(name string) []byte {
		value, failure := meta(name)
		err = errors.Join(err, failure)
		return value
	}
	var partitions backup.PartitionSet
	withheld := read(withheldMeta)
	if len(withheld) > 0 {
		err = errors.Join(err, json.Unmarshal(withheld, &partitions))
	}
	for _, p := range partitions {
		unloaded[ring.Partition(p)] = true
	}
	loading := len(read(deferredMeta)) > 0 || len(withheld)+len(read(loadedMeta)) == 0
	for i, c := range initial {
		p := ring.Partition(i)
		if loading && slices.Contains(c.Members, self) && len(read(replica.LoadedName(p))) == 0 {
			unloaded[p] = true
		}
	}
	return unloaded, err
}
