package memcache

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"encoding/hex"
	"io"
	"strings"
	"testing"

	"kai/node/internal/test/testwait"
)

func TestStalledTLSClientLosesItsBuffer(t *testing.T) {
	o := Options{Store: newModel(), BufferBytes: 1}
	config := withTLS(t, &o)
	s := NewServer(o)
	s.large.evictAfter = 0
	addr := serveWith(t, s, nil)
	stalled, other := tls.Client(dial(t, addr), config), tls.Client(dial(t, addr), config)
	io.WriteString(stalled, setOf("a", 100_000)[:50_000])
	testwait.Until(t, "the buffer is taken", func() bool { bytes, _ := s.Buffers(); return bytes > 0 })
	io.WriteString(other, setOf("b", 100_000))
	expect(t, other, lineStored)
	expect(t, stalled, lineEvicted)
	wantRefusals(t, s, map[string]uint64{"client_stalled": 1})
}

func TestSlowTLSReaderIsEvicted(t *testing.T) {
	for _, size := range []int{maxRecord / 2, 1 << 20} { // replies that are copied, and those that are not
		o := Options{Store: trivial{make([]byte, size)}, Starved: func() bool { return true }}
		config := withTLS(t, &o)
		s := NewServer(o)
		s.large.evictAfter = 0
		nc := tls.Client(dial(t, serveWith(t, s, nil)), config)
		io.WriteString(nc, "get"+strings.Repeat(" k", 7000)+"\r\n")
		testwait.Until(t, "the reader is evicted", func() bool {
			return refusalsOf(s, causeClientStalled) == 1 && s.Connections() == 0
		})
	}
}

// handshakeRecords encrypts a handshake message as a TLS 1.3 client's first records after its handshake (RFC 8446,
// sections 5.2 and 7.3).
func handshakeRecords(t *testing.T, keyLog string, message []byte) (records []byte) {
	_, line, _ := strings.Cut(keyLog, "CLIENT_TRAFFIC_SECRET_0 ")
	secret, _ := hex.DecodeString(strings.Fields(line)[1])
	expand := func(label string, n int) []byte {
		info := append([]byte{0, byte(n), byte(len("tls13 " + label))}, "tls13 "+label+"\x00"...)
		key, err := hkdf.Expand(sha256.New, secret, string(info), n)
		if err != nil {
			t.Fatal(err)
		}
		return key
	}
	block, _ := aes.NewCipher(expand("key", 16))
	aead, _ := cipher.NewGCM(block)
	for sequence := byte(0); len(message) > 0; sequence++ {
		n := min(len(message), maxRecord)
		nonce := expand("iv", aead.NonceSize())
		nonce[len(nonce)-1] ^= sequence
		header := binary.BigEndian.AppendUint16([]byte{0x17, 3, 3}, uint16(n+1+aead.Overhead()))
		records = aead.Seal(append(records, header...), nonce, append(message[:n:n], handshakeRecord), header)
		message = message[n:]
	}
	return records
}

// crypto/tls collects up to 256 KiB of a handshake message, even after the handshake.
func TestLateHandshakeMessagesAreBounded(t *testing.T) {
	o := guarded(t, newModel())
	config := withTLS(t, &o)
	var keyLog bytes.Buffer
	config.KeyLogWriter = &keyLog
	s := NewServer(o)
	s.guard.admitWithin = goneAfter
	socket := dial(t, serveWith(t, s, nil))
	nc := tls.Client(socket, config)
	if err := nc.Handshake(); err != nil {
		t.Fatal(err)
	}
	if nc.ConnectionState().CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
		t.Skip("SKIPPED: this processor prefers another cipher")
	}
	const certificate = 11
	incomplete := append([]byte{certificate, 4, 0, 0}, make([]byte, 4*maxHandshakeBytes)...)
	socket.Write(handshakeRecords(t, keyLog.String(), incomplete))
	testwait.Until(t, "the connection ends", func() bool { return s.Connections() == 0 })
}
