package field_test

import (
	"encoding/hex"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Earlier releases send and expect the bytes in this file. Never change them.

type (
	request = message.Request
	reply   = message.Reply
)

var (
	key    = []byte("k")
	ballot = record.Ballot{Epoch: 3, Stamp: 4}
	state  = record.Append(nil, key, &record.Record{Kind: record.Value, Ballot: ballot, Version: 4, CAS: 4})
	// parts abbreviates what many frames have. The record has an empty value, so a touch sends all of it.
	parts = strings.NewReplacer(
		"NOKEY", "00", "KEY", "016b", "BALLOT", "030000000400000000000000", "ITEMS", "0100000069",
		"RECORD", hex.EncodeToString(append([]byte{byte(len(state)), 0, 0, 0}, state...)),
		"ZERO4", "00000000", "ZERO8", "0000000000000000", " ", "",
	)
)

// use is one meaning of a field in a message of type M.
type use[M any] struct {
	// name is the setter or Flag of package field.
	name string
	base M
	set  func(*M)
	// has reports whether the decoded message has what set has put there.
	has func(*M) bool
	// bytes are the frame's type and flags, and its body without the part that is the same for all.
	bytes string
}

func requestUses() []use[request] {
	of := func(k message.Kind) request { return request{Kind: k} }
	keyed := func(k message.Kind) request { return request{Kind: k, Key: key} }
	filled := func(k message.Kind) request { return request{Kind: k, Items: []byte("i")} }
	changes := func(op byte) request { return request{Kind: message.Changes, Items: []byte{op}} }
	accept := request{Kind: message.Accept, Key: key, Record: state}
	flag := func(name string, f field.Flag, base request, bytes string) use[request] {
		return use[request]{name, base, func(q *request) { f.Set(q, true) }, f.In, bytes}
	}
	withBallot := func(
		name string, base request, set func(*request, record.Ballot), get func(*request) record.Ballot, bytes string,
	) use[request] {
		has := func(q *request) bool { return get(q) == ballot }
		return use[request]{name, base, func(q *request) { set(q, ballot) }, has, bytes}
	}
	limit := func(base request, bytes string) use[request] {
		has := func(q *request) bool { n, limited := field.SizeLimit(q); return limited && n == 9 }
		return use[request]{"SetSizeLimit", base, func(q *request) { field.SetSizeLimit(q, 9) }, has, bytes}
	}
	cursor := func(base request, bytes string) use[request] {
		has := func(q *request) bool { return string(field.Cursor(q)) == "k" }
		return use[request]{"SetCursor", base, func(q *request) { field.SetCursor(q, key) }, has, bytes}
	}
	sender := func(base request, bytes string) use[request] {
		has := func(q *request) bool {
			return field.Sender(q) == "n" && field.IsProbe(q) == (q.Kind == message.ReadMany)
		}
		return use[request]{"SetSender", base, func(q *request) { field.SetSender(q, ring.NodeID("n")) }, has, bytes}
	}
	prior := field.Prior{Ballot: ballot, Holds: 9, LeafSum: 7}
	survey := field.Survey{Flags: 5, Hibernation: 6, Sender: "n"}
	delta := message.Delta{Since: 7, Fence: ballot}
	sources := ring.Configuration{Epoch: 3, Members: []ring.NodeID{"n"}}
	return []use[request]{
		flag("BallotOnly", field.BallotOnly, keyed(message.Read), "01 0200 KEY"),
		flag("LeafSums", field.LeafSums, filled(message.ReadMany), "07 8200 NOKEY ITEMS"),
		flag("Unconditional", field.Unconditional, accept, "03 4200 KEY RECORD"),
		flag("KeepsValue", field.KeepsValue, keyed(message.Mutate), "04 2200 KEY 00 ZERO4 ZERO4 ZERO8 ZERO8 ZERO4"),
		flag("RegistersOnly", field.RegistersOnly, of(message.Transfer), "08 0200 NOKEY"),
		flag("AwaitPull", field.AwaitPull, of(message.Pulled), "09 0200 NOKEY"),
		flag("FromMemory", field.FromMemory, of(message.Sums), "0b 0200 NOKEY"),
		flag("ConfirmOnly", field.ConfirmOnly, filled(message.Purge), "0c 8200 NOKEY ITEMS"),
		flag("UseChangeLog", field.UseChangeLog, filled(message.History), "16 8200 NOKEY ITEMS"),

		withBallot("SetNextPromise", accept, field.SetNextPromise, field.NextPromise, "03 4800 KEY BALLOT RECORD"),
		withBallot("SetKnownState", keyed(message.Prepare), field.SetKnownState, field.KnownState,
			"02 0800 KEY BALLOT"),
		withBallot("SetPurgeFence", filled(message.Purge), field.SetPurgeFence, field.PurgeFence,
			"0c 8400 NOKEY BALLOT ITEMS"),
		withBallot("SetTouch", accept, field.SetTouch, field.TouchedState, "03 4410 KEY BALLOT RECORD"),
		{"SetValueOfTicket", accept, func(q *request) { field.SetValueOfTicket(q, 7) },
			func(q *request) bool { ticket, named := field.ValueOfTicket(q); return named && ticket == 7 },
			"03 4410 KEY ffffffff 0700000000000000 RECORD"},
		{"SetNearest", keyed(message.Read), field.SetNearest, field.IsNearest, "01 0800 KEY 01000000 0200000000000000"},
		{"SetNearest", filled(message.ReadMany), field.SetNearest, field.IsNearest,
			"07 8800 NOKEY 01000000 0200000000000000 ITEMS"},
		{"SetForRepair", of(message.PrepareAll), field.SetForRepair, field.IsForRepair, "0d 0800 NOKEY ffffffff ZERO8"},
		{"SetForRepair", of(message.Transfer), field.SetForRepair, field.IsForRepair, "08 0800 NOKEY ffffffff ZERO8"},
		{"SetDelta", of(message.Transfer), func(q *request) { q.SetDelta(delta) },
			func(q *request) bool { return q.Delta() == delta }, "08 0c00 NOKEY ZERO4 0700000000000000 BALLOT"},

		{"SetPriorState", accept, func(q *request) { field.SetPriorState(q, prior) },
			func(q *request) bool {
				got, described := field.PriorState(q)
				_, limited := field.SizeLimit(q)
				return described && got == prior && !limited
			}, "03 4408 KEY BALLOT RECORD 09000000 0700000000000000"},
		limit(keyed(message.Read), "01 0008 KEY 09000000 ZERO8"),
		limit(keyed(message.Prepare), "02 0008 KEY 09000000 ZERO8"),
		limit(keyed(message.Mutate), "04 2008 KEY 00 ZERO4 ZERO4 ZERO8 ZERO8 ZERO4 09000000 ZERO8"),
		{"SetSizeLimit", keyed(message.Prepare), func(q *request) { field.SetSizeLimit(q, 0) },
			func(q *request) bool { _, limited := field.SizeLimit(q); return !limited }, "02 0000 KEY"},

		cursor(of(message.Transfer), "08 0000 KEY"),
		cursor(of(message.List), "14 0000 KEY"),
		cursor(changes(2), "13 8000 KEY 0100000002"),
		sender(filled(message.ReadMany), "07 8000 016e ITEMS"),
		sender(filled(message.Hints), "0e 8000 016e ITEMS"),
		sender(filled(message.Vote), "1c 8000 016e ITEMS"),
		sender(changes(6), "13 8000 016e 0100000006"),
		{"SetTopic", filled(message.Query), func(q *request) { field.SetTopic(q, "t") },
			func(q *request) bool { return field.Topic(q) == "t" }, "18 8000 0174 ITEMS"},
		{"SetVerifiedBucket", changes(3), func(q *request) { field.SetVerifiedBucket(q, []byte("h")) },
			func(q *request) bool { return string(field.VerifiedBucket(q)) == "h" }, "13 8000 0168 0100000003"},
		{"SetSurvey", of(message.Report), func(q *request) { field.SetSurvey(q, survey) },
			func(q *request) bool { return field.IsSurvey(q) && field.SurveyOf(q) == survey },
			"0f 0000 0e 6b61693a73746f70 05 06000000 6e"},
		{"SetSources", of(message.Gather), func(q *request) { field.SetSources(q, sources) },
			func(q *request) bool { return slices.Equal(field.Sources(q).Members, sources.Members) },
			"12 1000 NOKEY 03000000 01 00 016e"},
		{"SetRestoredVersion", request{Kind: message.Mutate, Key: key, Op: record.Op{Kind: record.Restore}},
			func(q *request) { field.SetRestoredVersion(&q.Op, 7) }, func(q *request) bool { return q.Op.Delta == 7 },
			"04 2000 KEY 0c ZERO4 ZERO4 ZERO8 0700000000000000 ZERO4"},
		{"SetRecacheBefore", request{Kind: message.Mutate, Key: key, Op: record.Op{Kind: record.GetAndTouch}},
			func(q *request) { field.SetRecacheBefore(&q.Op, 7) },
			func(q *request) bool { return q.Op.Delta == 7 && q.Op.Mode == record.Recache },
			"04 2002 KEY 0b ZERO4 ZERO4 ZERO8 0700000000000000 ZERO4 00 8000 ZERO4 ZERO8 ZERO8"},
	}
}

func replyUses() []use[reply] {
	ok := reply{Status: message.OK}
	late := func(l field.Late, number string) use[reply] {
		return use[reply]{"SetLate", ok, func(r *reply) { field.SetLate(&r.Result, l) },
			func(r *reply) bool { return field.LateOf(&r.Result) == l && field.Oversize(r) == 0 },
			"10 0400 01 00 ZERO4 ZERO8" + number + "00000000000000 00 ZERO4"}
	}
	return []use[reply]{
		{"SetReplicaFence", ok, func(r *reply) { field.SetReplicaFence(r, ballot) },
			func(r *reply) bool { return field.ReplicaFence(r) == ballot }, "10 0100 01 BALLOT"},
		{"SetResultVersion", ok, func(r *reply) { field.SetResultVersion(r, 7) },
			func(r *reply) bool { return field.ResultVersion(r) == 7 }, "10 0100 01 ZERO4 0700000000000000"},
		{"SetConfirmed", ok, func(r *reply) { field.SetConfirmed(r, true) }, field.Confirmed, "10 0001 01"},
		{"SetOversize", reply{Status: message.OK, Ballot: ballot}, func(r *reply) { field.SetOversize(r, 9) },
			func(r *reply) bool { return field.Oversize(r) == 9 },
			"10 0400 08 00 ZERO4 ZERO8 0900000000000000 00 ZERO4"},
		{"SetNextCursor", ok, func(r *reply) { field.SetNextCursor(r, key) },
			func(r *reply) bool { return string(field.NextCursor(r)) == "k" },
			"10 0400 01 00 ZERO4 ZERO8 ZERO8 00 010000006b"},
		late(field.CameFirst, "01"), late(field.Unproven, "02"), late(field.Proposed, "04"),
	}
}

// The offsets of a frame's type, request ID and body.
const typeAt, idAt, bodyAt = 9, 12, 20

func checkBytes(t *testing.T, name, want string, pieces ...[]byte) {
	t.Helper()
	if got := hex.EncodeToString(slices.Concat(pieces...)); got != parts.Replace(want) {
		t.Errorf("%s is sent as %s, want %s", name, got, parts.Replace(want))
	}
}

func TestBytesOfRequests(t *testing.T) {
	for _, u := range requestUses() {
		q := u.base
		u.set(&q)
		frame := message.AppendRequest(nil, 1, &q)
		checkBytes(t, u.name, u.bytes, frame[typeAt:idAt], frame[bodyAt+12:]) // without partition, epoch and timeout
		var decoded request
		if _, err := message.ParseRequest(frame, &decoded); err != nil || !u.has(&decoded) {
			t.Errorf("%s is lost in a %v: %v", u.name, q.Kind, err)
		}
	}
}

func TestBytesOfReplies(t *testing.T) {
	for _, u := range replyUses() {
		r := u.base
		u.set(&r)
		frame := message.AppendReply(nil, 1, &r)
		checkBytes(t, u.name, u.bytes, frame[typeAt:idAt], frame[bodyAt:][:1], frame[bodyAt+9:]) // without the timing
		var decoded reply
		if _, err := message.ParseReply(frame, key, &decoded); err != nil || !u.has(&decoded) {
			t.Errorf("%s is lost: %v", u.name, err)
		}
	}
}

func TestAFlagBelongsToOneKind(t *testing.T) {
	q := request{Kind: message.Pulled}
	if field.AwaitPull.Set(&q, true); field.Unconditional.In(&q) {
		t.Error("a flag of Pulled is read as that of an Accept")
	}
}

func TestEveryUseIsPinned(t *testing.T) {
	pinned := map[string]bool{}
	for _, u := range requestUses() {
		pinned[u.name] = true
	}
	for _, u := range replyUses() {
		pinned[u.name] = true
	}
	names, err := filepath.Glob("*.go")
	if err != nil || len(names) == 0 {
		t.Fatalf("no source files: %v", err)
	}
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			if defined := definedUse(n); defined != "" && !pinned[defined] {
				t.Errorf("no test pins the bytes of %s: add it to requestUses or replyUses", defined)
			}
		}
	}
}

// definedUse returns the name of the setter or Flag that n declares, if any.
func definedUse(n ast.Node) string {
	switch n := n.(type) {
	case *ast.FuncDecl:
		if n.Recv == nil && strings.HasPrefix(n.Name.Name, "Set") {
			return n.Name.Name
		}
	case *ast.ValueSpec:
		for _, value := range n.Values {
			if conversion, ok := value.(*ast.CallExpr); ok && isNamed(conversion.Fun, "Flag") {
				return n.Names[0].Name
			}
		}
	}
	return ""
}

func isNamed(e ast.Expr, name string) bool {
	id, ok := e.(*ast.Ident)
	return ok && id.Name == name
}
