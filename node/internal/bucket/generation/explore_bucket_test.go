package generation_test

// This file models the bucket: strongly consistent, with conditional writes and without deletions.

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"kai/backup"
)

// version stands for the data of a cluster: all writes up to some write. Generation g writes the versions from 10g+1.
type version int32

// versionIn returns the data that a snapshot or tail holds, which the model keeps in its name.
func versionIn(snapshot string) (v version) {
	if snapshot == "" {
		return 0
	}
	if _, err := fmt.Sscanf(snapshot[strings.LastIndex(snapshot, "/")+1:], "v%d", &v); err != nil {
		panic(fmt.Sprintf("snapshot %q: %v", snapshot, err))
	}
	return v
}

// hibernationID names a hibernation. Its zero value means none.
type hibernationID struct{ generation, number uint32 }

// contents is one value of the bucket.
type contents struct {
	objects map[string]string
	effects map[id]effect // by request

	// The checks use the following facts. They are taken from the objects without the package under test.
	newest uint32 // the highest registered generation
	holder string // its cluster
	seals  map[uint32]backup.Sealed
	woken  map[hibernationID]bool // the old disks have won the claim
}

func (c *contents) sealed(generation uint32) bool { return c.seals[generation].Cluster != "" }

// effect is what a request does to some contents.
type effect struct {
	reply, after id
	// settled is true if the request changes nothing and will have the same reply at any later time.
	settled bool
}

// buckets numbers the contents that have occurred.
type buckets struct {
	*automata
	contents []*contents
	byText   map[string]id
}

func newBuckets() *buckets {
	return &buckets{automata: newAutomata(), contents: []*contents{nil}, byText: map[string]id{}}
}

func (b *buckets) with(objects map[string]string) id {
	text := fmt.Sprint(objects)
	if known := b.byText[text]; known != 0 {
		return known
	}
	c := &contents{
		objects: objects, effects: map[id]effect{}, seals: map[uint32]backup.Sealed{}, woken: map[hibernationID]bool{},
	}
	for key, body := range objects {
		var record struct {
			backup.Sealed
			By string
		}
		h, name := parseKey(key)
		if name == "" {
			continue
		}
		if err := json.NewDecoder(strings.NewReader(body)).Decode(&record); err != nil {
			panic(fmt.Sprintf("%s: %v", key, err))
		}
		switch {
		case name == "FOUNDED" && h.generation > c.newest:
			c.newest, c.holder = h.generation, record.Cluster
		case name == "SEALED":
			c.seals[h.generation] = record.Sealed
		case name == "RESUMED":
			c.woken[h] = record.By == "disks"
		}
	}
	b.byText[text] = id(len(b.contents))
	b.contents = append(b.contents, c)
	return b.byText[text]
}

// parseKey returns no name for an object outside clusters/, and number 0 for one that belongs to no hibernation.
func parseKey(key string) (h hibernationID, name string) {
	const dir = "clusters/" + clusterName + "/%d/"
	if n, _ := fmt.Sscanf(key, dir+"hibernations/%d/%s", &h.generation, &h.number, &name); n == 1 {
		name = key[strings.LastIndex(key, "/")+1:]
	}
	return h, name
}

// apply returns the effect of a request.
func (b *buckets) apply(bucket, req id) effect {
	c := b.contents[bucket]
	e, known := c.effects[req]
	if known {
		return e
	}
	r := b.requests.at(req)
	body, exists := c.objects[r.key]
	var answer reply
	switch e.after = bucket; {
	case r.verb == list || r.verb == listDirs:
		answer.body, e.settled = c.list(r.key, r.verb == listDirs), !strings.HasPrefix(r.key, "clusters/")
	case r.verb == get && strings.HasPrefix(r.key, "snapshots/"):
		answer.body, e.settled = snapshotObject(r.key), true
	case r.verb == get && exists:
		answer.body, e.settled = body, true
	case r.verb == get:
		answer.err = errNotFound
	case r.verb == overwrite:
		panic("an unconditional write could replace " + r.key + ", but the exploration takes objects to be immutable")
	case exists:
		answer.err, e.settled = errExists, true
	default:
		objects := maps.Clone(c.objects)
		objects[r.key] = r.body
		e.after = b.with(objects)
	}
	e.reply = b.replies.add(answer)
	c.effects[req] = e
	return e
}

func (c *contents) list(prefix string, delimited bool) string {
	names := map[string]bool{}
	for key := range c.objects {
		if rest, below := strings.CutPrefix(key, prefix); below {
			if dir, _, nested := strings.Cut(rest, "/"); nested && delimited {
				key = prefix + dir + "/"
			}
			names[key] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(names)), "\n")
}

// snapshotObject returns an intact manifest or tail. Actors name only those that they have uploaded.
func snapshotObject(key string) string {
	name := strings.TrimPrefix(key, "snapshots/")
	if backup.IsTail(name) {
		return string(new(backup.Bucket).WrapObject(key, []byte("{}")))
	}
	m := backup.Manifest{Entries: make([]backup.Entry, 1)}
	m.Format, m.Snapshot, m.Partitions = backup.Format, strings.TrimSuffix(name, "/MANIFEST"), 1
	body, err := json.Marshal(m)
	if err != nil {
		panic(err)
	}
	return fmt.Sprintf("%s\nsha256:%x\n", body, sha256.Sum256(body))
}

// stage counts the steps of generation 1: its registration, and then the record and the claim of each hibernation.
type stage int32

func stageBefore(hibernation uint32) stage { return stage(2*hibernation - 1) }

// earlier returns the bucket as it was at a stage. It is empty at stage 0.
func (b *buckets) earlier(bucket id, at stage) id {
	objects := maps.Clone(b.contents[bucket].objects)
	maps.DeleteFunc(objects, func(key, _ string) bool {
		switch h, name := parseKey(key); {
		case h.generation > 1 || name == "SEALED":
			return true
		case h.number == 0:
			return at == 0
		case name == "RESUMED":
			return at < stageBefore(h.number+1)
		default:
			return at <= stageBefore(h.number)
		}
	})
	return b.with(objects)
}
