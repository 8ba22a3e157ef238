package backup

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/crypto/chacha20poly1305"
)

// objectMagic starts a wrapped object. The last byte is the version of the envelope.
var objectMagic = []byte("KaO1")

// AppendRecord appends a record in the encoding that frames and wrapped objects share.
func AppendRecord(dst, key, value []byte) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(len(key))), key...)
	return append(binary.AppendUvarint(dst, uint64(len(value))), value...)
}

// NextRecord decodes the first record of b. The results alias b.
func NextRecord(b []byte) (key, value, rest []byte, ok bool) {
	c := &cursor{b: b}
	key = c.bytes(c.count(1))
	value = c.bytes(c.count(1))
	return key, value, c.b, !c.bad
}

// WrapObject compresses raw for storage as the object called name. With a key, it also encrypts it and binds it to
// that name, so the object needs no separate signature.
//
//	"KaO1" | key ID length 1 | key ID | [nonce 24] | zstd data, encrypted if there is a key | checksum 16
func (b *Bucket) WrapObject(name string, raw []byte) []byte {
	return b.appendWrapped(nil, name, zip.EncodeAll(raw, nil))
}

// wrappedLen returns the length of the object that wraps so many compressed bytes.
func (b *Bucket) wrappedLen(compressed int) int {
	n := len(objectMagic) + 1 + len(b.Key.ID()) + compressed + len(Sum{})
	if b.Key != nil {
		n += chacha20poly1305.NonceSizeX + chacha20poly1305.Overhead
	}
	return n
}

// appendWrapped is WrapObject for data that is already compressed.
func (b *Bucket) appendWrapped(dst []byte, name string, compressed []byte) []byte {
	at, id := len(dst), b.Key.ID()
	dst = slices.Grow(dst, b.wrappedLen(len(compressed)))
	dst = append(append(append(dst, objectMagic...), byte(len(id))), id...)
	if b.Key == nil {
		dst = append(dst, compressed...)
	} else {
		nonce := make([]byte, chacha20poly1305.NonceSizeX)
		_, _ = rand.Read(nonce) // it never fails
		dst = b.Key.aead.Seal(append(dst, nonce...), nonce, compressed, objectContext(name))
	}
	sum := sumOf(dst[at:])
	return append(dst, sum[:]...)
}

// objectContext is never empty, unlike the additional data of a frame, so neither can pass for the other.
func objectContext(name string) []byte { return append(bytes.Clone(objectMagic), name...) }

// CheckObject verifies the checksum of a wrapped object and returns the ID of its key. It needs no key.
func CheckObject(name string, stored []byte) (keyID string, err error) {
	keyID, _, err = splitObject(name, stored)
	return keyID, err
}

func splitObject(name string, stored []byte) (keyID string, body []byte, err error) {
	end, version := len(stored)-len(Sum{}), len(objectMagic)-1
	if end <= len(objectMagic) || sumOf(stored[:end]) != Sum(stored[end:]) {
		return "", nil, fmt.Errorf("backup: %s: %w: its checksum does not match", name, ErrDamaged)
	}
	if !bytes.HasPrefix(stored, objectMagic) {
		return "", nil, fmt.Errorf("backup: %s: unsupported format %q: use the version that wrote it, or a later one",
			name, stored[:version+1])
	}
	c := &cursor{b: stored[len(objectMagic):end]}
	if keyID = string(c.bytes(int(c.bytes(1)[0]))); c.bad {
		return "", nil, fmt.Errorf("backup: %s: %w: it is too short", name, ErrDamaged)
	}
	return keyID, c.b, nil
}

// OpenObject reverses WrapObject with any key of the ring. Its errors wrap ErrDamaged, ErrKey or
// ErrUnauthenticated, except for an object of a later release.
func (b *Bucket) OpenObject(name string, stored []byte) ([]byte, error) {
	id, body, err := splitObject(name, stored)
	if err != nil {
		return nil, err
	}
	const nonce = chacha20poly1305.NonceSizeX
	switch key := b.Key.find(id); {
	case id == "" && b.Key != nil && !b.AllowUnauthenticated:
		return nil, fmt.Errorf("%s is %w: it is not encrypted, but KAI_BACKUP_KEY is set; "+
			"if it was written before the key was set, %s", name, ErrUnauthenticated, allowHint)
	case id == "":
	case key == nil:
		return nil, b.Key.missingKey(name, id)
	case len(body) < nonce:
		return nil, fmt.Errorf("backup: %s: %w: it is too short", name, ErrDamaged)
	default:
		if body, err = key.aead.Open(nil, body[:nonce], body[nonce:], objectContext(name)); err != nil {
			return nil, fmt.Errorf("backup: %s is %w or forged: it was not written under this name with key %s",
				name, ErrDamaged, id)
		}
	}
	raw, err := unzip.DecodeAll(body, nil)
	if err != nil {
		return nil, fmt.Errorf("backup: %s: %w: %w", name, ErrDamaged, err)
	}
	return raw, nil
}
