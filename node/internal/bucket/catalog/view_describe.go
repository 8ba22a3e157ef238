package catalog

import (
	"net/url"
	"regexp"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/base/oneline"
)

var states = map[string]string{
	StateComplete:   console.SnapshotComplete,
	StateInProgress: console.SnapshotInProgress,
	StateExpired:    console.SnapshotExpired,
	StateUnreadable: console.SnapshotUnreadable,
}

// kinds recognizes the names that Kai gives to snapshots. Any other was chosen by an operator.
var kinds = []struct {
	name *regexp.Regexp
	kind string
}{
	{regexp.MustCompile(`^\d{8}T\d{6}Z-\w+$`), "scheduled"},
	{regexp.MustCompile(`^repair-\d{8}T`), "repair"},
	{regexp.MustCompile(`^(sealed-\d+|recovered)-\d{8}T`), "seal"},
	{regexp.MustCompile(`^final-\d{8}T.*-h\d+-\d+$`), "hibernation"},
	{regexp.MustCompile(`^final-\d{8}T`), "shutdown"},
}

func kindOf(snapshot string) string {
	for _, k := range kinds {
		if k.name.MatchString(snapshot) {
			return k.kind
		}
	}
	return "manual"
}

func (v *View) describe(infos []Info, status *console.Backup) listing {
	l := listing{at: time.Now().UTC(), omitted: max(0, len(infos)-maxSnapshots)}
	for i, s := range infos[l.omitted:] {
		origin := status.Inherited != nil && s.Snapshot == status.Inherited.Snapshot
		if until := recoveryPoint(status); origin && until.After(s.Completed) { // this cluster's log extends it
			infos[l.omitted+i].RestorableFrom, infos[l.omitted+i].RestorableUntil = s.Completed, until
		}
		if v.ancestors[s.Cluster] && s.State == StateInProgress { // its nodes are gone
			s.State = StateExpired
		}
		l.snapshots = append(l.snapshots, console.Snapshot{
			ID: v.clean(s.Snapshot), State: states[s.State], Kind: kindOf(s.Snapshot), Cluster: v.clean(s.Cluster),
			Cut: s.Cut, Completed: s.Completed, Partitions: s.Partitions, PartitionsDone: s.Done,
			Records: s.Records, RecordsExact: s.Exact, Bytes: s.Bytes, Uploaded: s.Uploaded, Error: v.clean(s.Error),
			Inherited: v.ancestors[s.Cluster] || origin,
		})
	}
	windows := Windows(infos)
	for _, w := range windows[max(0, len(windows)-maxSnapshots):] {
		l.windows = append(l.windows, console.RestoreWindow{From: w.From.UTC(), Until: w.Until.UTC()})
	}
	return l
}

// publicURL keeps only the bucket and the prefix of a URL. Its other parts may hold credentials.
func publicURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil || raw == "" {
		return ""
	}
	if prefix := u.Query().Get("prefix"); prefix != "" {
		u.Path = "/" + prefix
	}
	return u.Scheme + "://" + u.Host + u.Path
}

// urlPattern matches a URL in an error, without the punctuation that follows it.
var urlPattern = regexp.MustCompile(`\b(s3|gs|https?)://[^\s"]*[^\s":;,]`)

// keptText is how much of each end of a long text is kept. The cause of a driver's error comes last.
const keptText = 145

// clean prepares a text from the bucket or its driver for any reader: it is one bounded line without credentials.
func (v *View) clean(text string) string {
	if v.o.URL != "" {
		text = strings.ReplaceAll(text, v.o.URL, publicURL(v.o.URL))
	}
	text = urlPattern.ReplaceAllStringFunc(text, publicURL)
	if len(text) > 2*keptText {
		text = strings.ToValidUTF8(text[:keptText]+"…"+text[len(text)-keptText:], "")
	}
	return oneline.Of(text, 2*keptText+len("…"))
}
