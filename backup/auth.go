package backup

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
)

// ErrUnauthenticated means that a key is set and cannot establish who wrote a snapshot.
var ErrUnauthenticated = errors.New("not authenticated")

const allowHint = "pass --allow-unauthenticated (on nodes, set KAI_BACKUP_ALLOW_UNAUTHENTICATED=true)"

// macField starts the last field of a signed document.
const macField = `,"mac":"`

// signature is what is needed to authenticate a decoded document. It covers the stored bytes, so it also holds
// for fields that this version does not know. The zero value means unsigned.
type signature struct {
	digest [sha256.Size]byte // of the JSON before macField
	mac    string
}

func signatureOf(body []byte) signature {
	at := bytes.LastIndex(body, []byte(macField))
	if at < 0 {
		return signature{}
	}
	return signature{sha256.Sum256(body[:at]), string(bytes.TrimSuffix(body[at+len(macField):], []byte(`"}`)))}
}

// mac includes the object's name, so a document is valid only where it was written.
func (k *Key) mac(object string, digest [sha256.Size]byte) string {
	h := hmac.New(sha256.New, k.signing[:])
	h.Write(digest[:])
	h.Write([]byte(object))
	return fmt.Sprintf("%x", h.Sum(nil))
}

func (k *Key) verifies(object string, s signature) bool {
	return k != nil && hmac.Equal([]byte(s.mac), []byte(k.mac(object, s.digest)))
}

// sign encodes v as the document named object. A nil key leaves it unsigned.
func (k *Key) sign(object string, v any) (content []byte, s signature, err error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, s, err
	}
	if k != nil {
		body = bytes.TrimSuffix(body, []byte("}"))
		s.digest = sha256.Sum256(body)
		s.mac = k.mac(object, s.digest)
		body = append(body, macField+s.mac+`"}`...)
	}
	return withChecksum(body), s, nil
}

// Signed reports whether m was stored with a valid signature of its key, which must be in the bucket's ring.
func (b *Bucket) Signed(m *Manifest) bool {
	return b.Key.find(m.Key).verifies(manifestKey(m.Snapshot), m.signature)
}

// checkSignature rejects a manifest that names one of the bucket's keys and has an invalid signature.
func (b *Bucket) checkSignature(m *Manifest) error {
	if b.Key.Has(m.Key) && m.signature != (signature{}) && !b.Signed(m) {
		return fmt.Errorf("backup: %s is %w or forged: its signature does not match; use another snapshot",
			manifestKey(m.Snapshot), ErrDamaged)
	}
	return nil
}

// reader returns the bucket through which the frames of m are read, or the reason why m is not accepted.
func (b *Bucket) reader(m *Manifest) (*Bucket, error) {
	if m.Key != "" && !b.Key.Has(m.Key) {
		return nil, b.Key.missingKey("snapshot "+m.Snapshot, m.Key)
	}
	if err := b.checkSignature(m); err != nil {
		return nil, err
	}
	r := *b.WithKey(m.Key)
	switch {
	case b.Key == nil || b.Signed(m):
	case b.AllowUnauthenticated:
		if m.Key == "" {
			r.Key = nil
		}
	case m.Key == "":
		return nil, fmt.Errorf("snapshot %s is %w: it is not encrypted, but KAI_BACKUP_KEY is set; "+
			"if it was taken before the key was set, %s", m.Snapshot, ErrUnauthenticated, allowHint)
	case b.RequireSigned:
		return nil, fmt.Errorf("snapshot %s is %w: its manifest is unsigned; if an earlier release wrote it, "+
			"unset KAI_BACKUP_REQUIRE_SIGNED", m.Snapshot, ErrUnauthenticated)
	default:
		r.unsigned = true
	}
	return &r, nil
}

var errStripped = fmt.Errorf("the snapshot is %w: its manifest is unsigned, but its data was written for a signed "+
	"one; it is forged unless nodes were downgraded while it was taken, in which case %s",
	ErrUnauthenticated, allowHint)
