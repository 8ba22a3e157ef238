package upgrade

import (
	"slices"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file declares the cluster version from which a node may send each request. The tests require a declaration for
// every kind, field, operation and mode, and the simulators check each request against them: see check.go.
//
// V1 means that the sender needs no gate. That is right only if an earlier release can ignore the feature, or if the
// sender handles message.Unsupported, which a link answers when its peer is older than Request.Since. Whatever changes
// state in a way that an earlier release would get wrong needs a new version.

var kindNeeds = map[message.Kind]Version{
	message.Read: V1, message.Prepare: V1, message.Accept: V1, message.Mutate: V1, message.Configure: V1,
	message.Flush: V1, message.ReadMany: V1, message.Transfer: V1, message.Pulled: V1, message.Configurations: V1,
	message.Sums: V1, message.Purge: V1, message.PrepareAll: V1, message.Hints: V1, message.Report: V1,
	message.Digests: V1, message.Gather: V1, message.List: V1, message.Eras: V1, message.History: V1,
	message.Fetch: V1, message.Query: V1, message.FlushState: V1,

	message.Changes:  V2,
	message.Receipts: V3, message.Release: V3,
	message.Vote: V5,
}

var operationNeeds = map[record.OpKind]Version{
	record.Get: V1, record.Set: V1, record.Add: V1, record.Replace: V1, record.AppendTo: V1, record.Prepend: V1,
	record.CompareAndSwap: V1, record.Incr: V1, record.Decr: V1, record.Delete: V1, record.Touch: V1,
	record.GetAndTouch: V1, record.Restore: V1, record.Bury: V1,
}

var modeNeeds = map[record.Mode]Version{
	record.Describe: V2, record.Compare: V2, record.Vivify: V2, record.Invalidate: V2, record.Empty: V2,
	record.SetExpiry: V2, record.Claim: V2, record.Recache: V2, record.TouchFirst: V2,
}

// feature is one use of a field of message.Request in some kinds of request.
type feature struct {
	version Version
	name    string
	field   string
	kinds   kinds
	// is, unless nil, recognizes the values of the field that belong to this feature.
	is func(*message.Request) bool
}

type kinds []message.Kind

var features = []feature{
	{V1, "a key", "Key", kinds{message.Read, message.Prepare, message.Accept, message.Mutate}, nil},
	{V1, "a cursor", "Key", kinds{message.Transfer, message.List, message.Flush}, nil},
	{V1, "a sender", "Key", kinds{message.Hints}, nil},
	{V1, "a topic", "Key", kinds{message.Query}, nil},
	{V1, "a survey", "Key", kinds{message.Report}, field.IsSurvey},
	{V1, "a ballot", "Ballot", kinds{message.Prepare, message.PrepareAll}, nil},
	{V1, "a purge fence", "Ballot", kinds{message.Purge}, nil},
	{V1, "a delta", "Ballot", kinds{message.Transfer}, nil},
	{V1, "the fence of a delta", "Next", kinds{message.Transfer}, nil},
	{V1, "the next promise", "Next", kinds{message.Accept}, nil},
	{V1, "the mark of a nearest read", "Next", kinds{message.Read, message.ReadMany}, field.IsNearest},
	{V1, "the mark of a repair", "Next", kinds{message.PrepareAll, message.Transfer}, field.IsForRepair},
	{V1, "the flag BallotOnly", "Digest", kinds{message.Read}, nil},
	{V1, "the flag Unconditional", "Digest", kinds{message.Accept}, nil},
	{V1, "the flag RegistersOnly", "Digest", kinds{message.Transfer}, nil},
	{V1, "the flag AwaitPull", "Digest", kinds{message.Pulled}, nil},
	{V1, "the flag FromMemory", "Digest", kinds{message.Sums}, nil},
	{V1, "the flag ConfirmOnly", "Digest", kinds{message.Purge}, nil},
	{V1, "the flag UseChangeLog", "Digest", kinds{message.History}, nil},
	{V1, "a configuration", "Configuration", kinds{message.Configure}, nil},
	{V1, "sources", "Configuration", kinds{message.Gather}, nil},
	{V1, "a record", "Record", kinds{message.Accept}, nil},
	{V1, "an operation", "Op", kinds{message.Mutate}, nil},
	{V1, "items", "Items", kinds{
		message.ReadMany, message.Transfer, message.Configurations, message.Sums, message.Purge, message.Hints,
		message.Digests, message.History, message.Fetch, message.Query, message.FlushState,
	}, nil},

	{V2, "a chosen token", "Op", kinds{message.Mutate}, func(q *message.Request) bool { return q.Op.Token != 0 }},
	{V2, "recache marks", "Op", kinds{message.Mutate}, func(q *message.Request) bool { return q.Op.Marks != 0 }},
	{V2, "a poll, scan, confirmation or discard", "Items", kinds{message.Changes}, backupOperation(1, 2, 3, 4)},
	{V2, "a cursor", "Key", kinds{message.Changes}, backupOperation(2)},
	{V2, "a verified bucket", "Key", kinds{message.Changes}, backupOperation(3)},

	{V3, "a read or proof", "Items", kinds{message.Changes}, backupOperation(5, 6)},
	{V3, "a sender", "Key", kinds{message.Changes}, backupOperation(6)},
	{V3, "a ticket", "Items", kinds{message.Mutate}, nil},
	{V3, "a note", "Items", kinds{message.Accept}, nil},
	{V3, "tickets", "Items", kinds{message.Receipts}, nil},
	{V3, "a key", "Key", kinds{message.Receipts, message.Release}, nil},
	{V3, "a hold", "Hold", kinds{message.Prepare, message.Accept}, nil},
	{V3, "the ballot of a hold", "Ballot", kinds{message.Release}, nil},
	{V3, "a size limit", "Before", kinds{message.Read, message.Prepare, message.Mutate}, nil},
	{V3, "a prior state", "Before", kinds{message.Accept}, nil},
	{V3, "the ballot of a prior state", "Ballot", kinds{message.Accept}, nil},
	{V3, "the flag LeafSums", "Digest", kinds{message.ReadMany}, nil},
	{V3, "the sender of a probe", "Key", kinds{message.ReadMany}, nil},

	{V4, "a touch", "Touch", kinds{message.Accept}, nil},
	{V4, "a known state", "Next", kinds{message.Prepare}, nil},

	{V5, "origins", "Origins", kinds{message.Mutate, message.Accept}, nil},
	{V5, "a sender", "Key", kinds{message.Vote}, nil},
	{V5, "a ballot", "Ballot", kinds{message.Vote}, nil},
	{V5, "a note", "Items", kinds{message.Vote}, nil},

	{V6, "a mark of arrival", "Arrival", kinds{message.Mutate, message.Prepare, message.Accept}, nil},
}

// ungated lists the fields of message.Request that any request may have at any version.
var ungated = []string{
	"Kind", "Partition", "Epoch", "Timeout", "Trace",
	// Only the start of an era has a gate. A node that has stored one sends it even after the version has fallen.
	"Era",
	// These are not sent.
	"Hash", "InMemory", "Unborn", "Copied", "Bulk", "Came",
}

// backupOperation recognizes Changes requests by their operation byte, which node/internal/wire/message/DESIGN.md
// lists.
func backupOperation(numbers ...byte) func(*message.Request) bool {
	return func(q *message.Request) bool { return len(q.Items) > 0 && slices.Contains(numbers, q.Items[0]) }
}
