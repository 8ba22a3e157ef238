package field

import (
	"bytes"
	"encoding/binary"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file has the meanings of Request.Key, Request.Configuration and Op.Delta.

// SetCursor makes a Transfer, List or scan of continuous backup continue after a key. Empty means the start.
func SetCursor(q *message.Request, after []byte) { q.Key = after }

// Cursor returns the key after which q continues. It aliases q.
func Cursor(q *message.Request) []byte { return q.Key }

// SetSender names the sender of Hints, a Vote, a proof of continuous backup, or a ReadMany, which thereby becomes a
// probe. An ID that is given as bytes is not copied.
func SetSender[ID ring.NodeID | []byte](q *message.Request, id ID) { q.Key = []byte(id) }

// Sender returns the node that SetSender has named.
func Sender(q *message.Request) ring.NodeID { return ring.NodeID(q.Key) }

// IsProbe reports whether q is a ReadMany by which its Sender probes its contact.
func IsProbe(q *message.Request) bool { return q.Kind == message.ReadMany && len(q.Key) > 0 }

// SetTopic sets the topic of a Query.
func SetTopic(q *message.Request, topic string) { q.Key = []byte(topic) }

// Topic returns the topic of a Query.
func Topic(q *message.Request) string { return string(q.Key) }

// SetVerifiedBucket says that the sender has verified the receipts of a Changes request in the bucket whose URL has the
// given hash.
func SetVerifiedBucket(q *message.Request, urlHash []byte) { q.Key = urlHash }

// VerifiedBucket returns the hash of SetVerifiedBucket, which is empty if the receipts are not verified.
func VerifiedBucket(q *message.Request) []byte { return q.Key }

// Survey is a stopping node's question about the stops of its peers. It is sent as a Report, and a release without
// surveys answers with an ordinary report.
type Survey struct {
	// Flags describe the sender. Package drain defines them.
	Flags byte
	// Hibernation is the number of the hibernation to join, or 0.
	Hibernation uint32
	Sender      ring.NodeID
}

// SurveyTag begins both a survey and the items of its reply.
const SurveyTag = "kai:stop"

const surveyHeader = len(SurveyTag) + 1 + 4

// SetSurvey makes a Report a survey.
func SetSurvey(q *message.Request, s Survey) {
	header := binary.LittleEndian.AppendUint32(append([]byte(SurveyTag), s.Flags), s.Hibernation)
	q.Key = append(header, s.Sender...)
}

// IsSurvey reports whether q is a survey.
func IsSurvey(q *message.Request) bool {
	return q.Kind == message.Report && len(q.Key) > surveyHeader && bytes.HasPrefix(q.Key, []byte(SurveyTag))
}

// SurveyOf decodes a request for which IsSurvey is true.
func SurveyOf(q *message.Request) Survey {
	body := q.Key[len(SurveyTag):]
	return Survey{body[0], binary.LittleEndian.Uint32(body[1:]), ring.NodeID(q.Key[surveyHeader:])}
}

// SetSources names the nodes that a Gather copies from, as the members of a configuration.
func SetSources(q *message.Request, from ring.Configuration) { q.Configuration = from }

// Sources returns the nodes that a Gather copies from.
func Sources(q *message.Request) ring.Configuration { return q.Configuration }

// SetRestoredVersion sets the version that the record of a Restore or Bury had in its snapshot.
func SetRestoredVersion(op *record.Op, v record.Version) { op.Delta = uint64(v) }

// SetRecacheBefore makes a get count a value as about to expire if it expires before the given Unix time.
func SetRecacheBefore(op *record.Op, expiry uint32) {
	op.Mode |= record.Recache
	op.Delta = uint64(expiry)
}
