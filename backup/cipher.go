package backup

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"gocloud.dev/blob"
	"golang.org/x/crypto/chacha20"
	"golang.org/x/crypto/chacha20poly1305"
)

// Bucket is where snapshots lie, and how it is used. Copies share the limits.
type Bucket struct {
	*blob.Bucket
	// Key encrypts what is written, and decrypts; nil: nothing is encrypted. It may be a ring (NewKeyRing).
	Key *Key
	// Up and Down limit what is written and read; nil: nothing does.
	Up, Down *Pace
	// Downloaded, if not nil, counts the bytes that are read.
	Downloaded *atomic.Int64
	// AllowUnauthenticated accepts snapshots that Key cannot authenticate, such as those taken before it was set.
	AllowUnauthenticated bool
	// RequireSigned rejects the encrypted snapshots of releases that did not sign manifests.
	RequireSigned bool
	// Clock, if not nil, replaces the system clock for the times that are stored in the bucket or compared with those.
	Clock interface{ Now() time.Time }

	unsigned bool  // frames are read on behalf of an unsigned manifest; see reader
	copy     *Copy // see WithCopy
}

// Now returns the time by Clock, in UTC.
func (b *Bucket) Now() time.Time {
	if b.Clock != nil {
		return b.Clock.Now().UTC()
	}
	return time.Now().UTC()
}

// Unlimited returns the same bucket without rate limits.
func (b *Bucket) Unlimited() *Bucket {
	c := *b
	c.Up, c.Down = nil, nil
	return &c
}

// WithPriority returns the same bucket, whose uploads do not wait for those without priority. They still keep to the
// upload limit, and the others wait longer in return.
func (b *Bucket) WithPriority() *Bucket {
	c := *b
	if b.Up != nil && b.Up.priority != nil {
		c.Up = b.Up.priority
	}
	return &c
}

// Key encrypts frames and signs parts and manifests. Names, sizes and times stay readable without it. DESIGN.md
// states what it guarantees against someone who can write to the bucket.
type Key struct {
	aead    cipher.AEAD
	raw     [KeySize]byte
	id      string
	signing [sha256.Size]byte
	next    *Key // see NewKeyRing
}

// KeySize is a key's length in bytes.
const KeySize = chacha20poly1305.KeySize

// ErrKey is about a key that is missing, or is another.
var ErrKey = errors.New("backup key")

// NewKey makes a key of 32 bytes; of none it is nil.
func NewKey(raw []byte) (*Key, error) {
	if len(raw) == 0 {
		return nil, nil
	}
	if len(raw) != KeySize {
		return nil, fmt.Errorf("%w: %d bytes instead of %d", ErrKey, len(raw), KeySize)
	}
	aead, err := chacha20poly1305.NewX(raw)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(append([]byte("kai backup key id\x00"), raw...))
	signing, err := hkdf.Key(sha256.New, raw, nil, "kai backup document signing", sha256.Size)
	if err != nil {
		return nil, err
	}
	return &Key{
		aead: aead, raw: [KeySize]byte(raw), id: hex.EncodeToString(sum[:6]), signing: [sha256.Size]byte(signing),
	}, nil
}

// ID tells keys apart, and nothing about them; "" for none.
func (k *Key) ID() string {
	if k == nil {
		return ""
	}
	return k.id
}

// encryptedMagic begins an encrypted frame; no frame of zstd begins so. The nonce and what is encrypted follow.
var encryptedMagic = []byte("KaX1")

// encryptedHead is the length of encryptedMagic and the nonce.
const encryptedHead = 4 + chacha20poly1305.NonceSizeX

// encrypt appends frame, encrypted, to dst.
func (k *Key) encrypt(dst, frame []byte) []byte {
	nonce := make([]byte, chacha20poly1305.NonceSizeX)
	_, _ = rand.Read(nonce) // it never fails
	dst = append(append(dst, encryptedMagic...), nonce...)
	return k.aead.Seal(dst, nonce, frame, nil)
}

// decrypt returns what stored holds. Only a nil key accepts plaintext.
func (k *Key) decrypt(stored []byte) ([]byte, error) {
	rest, encrypted := bytes.CutPrefix(stored, encryptedMagic)
	if !encrypted && k != nil {
		return nil, fmt.Errorf("%w or forged: plaintext in an encrypted snapshot", ErrDamaged)
	}
	if !encrypted {
		return stored, nil
	}
	if k == nil {
		return nil, fmt.Errorf("%w needed: set KAI_BACKUP_KEY", ErrKey)
	}
	if len(rest) < chacha20poly1305.NonceSizeX {
		return nil, fmt.Errorf("%w: too short", ErrDamaged)
	}
	nonce, box := rest[:chacha20poly1305.NonceSizeX], rest[chacha20poly1305.NonceSizeX:]
	frame, err := k.aead.Open(nil, nonce, box, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: not encrypted with this key", ErrDamaged)
	}
	return frame, nil
}

// decryptPart decrypts the bytes that lie at an offset of a stored frame. It cannot check the frame's own tag, so the
// caller must have compared them with a SHA-256 from an authenticated frame. Only a nil key accepts plaintext.
func (k *Key) decryptPart(part, nonce []byte, offset int64) ([]byte, error) {
	switch {
	case k == nil && len(nonce) == 0:
		return part, nil
	case k == nil:
		return nil, fmt.Errorf("%w needed: set KAI_BACKUP_KEY", ErrKey)
	case len(nonce) != chacha20.NonceSizeX || offset < encryptedHead:
		return nil, fmt.Errorf("%w or forged: plaintext in an encrypted snapshot", ErrDamaged)
	}
	stream, err := chacha20.NewUnauthenticatedCipher(k.raw[:], nonce)
	if err != nil {
		return nil, err
	}
	const streamBlock = 64
	offset -= encryptedHead
	stream.SetCounter(1 + uint32(offset/streamBlock)) // the first block is the tag's key (RFC 8439, section 2.8)
	plain := append(make([]byte, offset%streamBlock, streamBlock+len(part)), part...)
	stream.XORKeyStream(plain, plain)
	return plain[offset%streamBlock:], nil
}

// Pace limits bytes a second, on the average of some objects: one goes as fast as it can, and the next waits. Safe for concurrent use.
type Pace struct {
	rate int64
	mu   sync.Mutex
	next time.Time
	// priority is the queue of Bucket.WithPriority. In that queue it is nil, and shared is charged for its bytes too.
	priority, shared *Pace
}

// NewPace limits to rate bytes a second; 0 is no limit, and nil.
func NewPace(rate int64) *Pace {
	if rate <= 0 {
		return nil
	}
	p := &Pace{rate: rate}
	p.priority = &Pace{rate: rate, shared: p}
	return p
}

// Behind is how long the limit would keep the next bytes waiting.
func (p *Pace) Behind() time.Duration {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(0, time.Until(p.next))
}

// wait returns when the next n bytes may go.
func (p *Pace) wait(ctx context.Context, n int64) error {
	if p == nil {
		return nil
	}
	if p.shared != nil {
		p.shared.reserve(n)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(p.reserve(n)):
		return nil
	}
}

// reserve charges n bytes, and returns how long they must wait for the earlier ones.
func (p *Pace) reserve(n int64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.next.Before(now) {
		p.next = now
	}
	pause := p.next.Sub(now)
	p.next = p.next.Add(time.Duration(float64(n) / float64(p.rate) * float64(time.Second)))
	return pause
}
