//go:build linux

package refusals

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/frontend/users"
	"kai/node/internal/test/securetest"
)

// authority issues the faulty certificates that securetest does not.
type authority struct {
	t *testing.T
	securetest.CA
	curve elliptic.Curve
}

func newAuthority(t *testing.T) authority { return authority{t, securetest.NewCA(t), elliptic.P256()} }

// keyPair has the paths of a certificate and its key.
type keyPair struct{ cert, key string }

func (p keyPair) as(prefix string) string {
	return prefix + "_CERT_FILE=" + p.cert + "|" + prefix + "_KEY_FILE=" + p.key
}

// issue returns a certificate for a node. Unless edit is nil, it changes the template first.
func (a authority) issue(edit func(*x509.Certificate)) keyPair {
	a.t.Helper()
	template := &x509.Certificate{
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"kai.internal"},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if edit != nil {
		edit(template)
	}
	key, err := ecdsa.GenerateKey(a.curve, rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	encode := func(kind string, der []byte, err error) string {
		if err != nil {
			a.t.Fatal(err)
		}
		return file(a.t, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.TLS.Leaf, key.Public(), a.TLS.PrivateKey)
	cert := encode("CERTIFICATE", der, err)
	der, err = x509.MarshalPKCS8PrivateKey(key)
	return keyPair{cert, encode("PRIVATE KEY", der, err)}
}

func TestSecretsAreCorrected(t *testing.T) {
	const secret, token, readToken = "KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN=", "KAI_ADMIN_READ_TOKEN="
	key := keygen()
	generated, inFile := secret+"="+key, secret+"_FILE="+file(t, key)
	patterned := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("ab", 16)))
	follow(t, []correction{
		correct(says("is not base64"), secret+"=!", generated),
		correct(says("is too short"), secret+"=c2hvcnQ=", generated),
		correct(says("is not random"), secret+"="+patterned, generated),
		correct(says("use the output of kai keygen"), secret+"="+patterned, generated),
		correct(says("holds 5 bytes", "32 random bytes"), "KAI_BACKUP_KEY=c2hvcnQ=", "KAI_BACKUP_KEY="+key),
		correct(says("appears to be hexadecimal"), "KAI_GOSSIP_KEY="+strings.Repeat("0f", 32), "KAI_GOSSIP_KEY="+key),
		correct(says(" is also set"), generated+"|"+inFile, secret+"=", secret+"_FILE="),
		correct(says("cannot open the file", "readable file"), secret+"_FILE="+t.TempDir()+"/absent", inFile),
		correct(says("cannot read the file", "readable file"), secret+"_FILE="+t.TempDir(), inFile),
		correct(says("the file is larger than"), secret+"_FILE="+file(t, strings.Repeat(key+"\n", 100)), inFile),
		correct(says("not plain text"), secret+"_FILE="+file(t, "\xff\x00"), inFile),
		correct(says("the file is empty"), secret+"_FILE="+file(t, "# nothing"), inFile),
		correct(says("needs a credential"), "KAI_CLUSTER_TLS_MODE=send", generated, "KAI_CLUSTER_TLS_MODE="),

		correct(says("is a token that", "has only 5"), token+"short", token+key),
		correct(says("has only ", "is a list of 2 tokens"), token+key+",short", token+key+","+keygen()),
		correct(says("is a list of ", "token 2"), token+key+",", token+key),
		correct(says("outside printable ASCII"), token+"a token with spaces in it", token+key),
		correct(says("that was not expanded"), token+"$THE_ADMIN_TOKEN_OF_KAI", token+key),
		correct(says("make a second token"), token+key+"|"+readToken+key, readToken+keygen()),
		correct(says("KAI_CLI_AUTH is also set"), "KAI_CLI_AUTH=a:b|KAI_CLI_AUTH_FILE="+file(t, "a:b"),
			"KAI_CLI_AUTH=", "KAI_CLI_AUTH_FILE="),
	})
}

func TestCertificatesAreCorrected(t *testing.T) {
	ca := newAuthority(t)
	pair, weak := ca.issue(nil), ca
	weak.curve = elliptic.P224()
	const cert, key = "KAI_TLS_CERT_FILE=", "KAI_TLS_KEY_FILE="
	const adminCert, adminKey = "KAI_ADMIN_TLS_CERT_FILE=", "KAI_ADMIN_TLS_KEY_FILE="
	clients, text := pair.as("KAI_TLS"), read(t, pair.cert)
	block := func(kind string) string {
		return file(t, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte("?")})))
	}
	own, roots := pair.as("KAI_CLUSTER_TLS"), "KAI_CLUSTER_TLS_CA_FILE="+ca.CertFile
	peers := own + "|" + roots + "|KAI_GOSSIP_KEY=" + keygen() + "|"
	faulty := func(edit func(*x509.Certificate)) string { return peers + ca.issue(edit).as("KAI_CLUSTER_TLS") }
	follow(t, []correction{
		correct(says("set both or neither"), cert+pair.cert, clients, cert),
		correct(says(", or unset ", "needs KAI_TLS_CERT_FILE"), "KAI_TLS_MODE=required", clients, "KAI_TLS_MODE="),
		correct(says("looks like the contents of a file"), clients+"|"+cert+text, clients),
		correct(says("holds PEM text"), adminKey+pair.key+"|"+adminCert+text, adminCert+pair.cert),
		correct(says("needs a private key"), adminCert+pair.cert, adminKey+pair.key),
		correct(says("needs a certificate"), adminKey+pair.key, adminCert+pair.cert),
		correct(says("is not a DNS name"), "KAI_ADMIN_TLS_NAME=a b", "KAI_ADMIN_TLS_NAME=kai.internal"),

		correct(says("check its path and permissions"), clients+"|"+cert+t.TempDir()+"/absent", clients),
		correct(says("is not a regular file"), clients+"|"+cert+t.TempDir(), clients),
		correct(says(" bytes; check its path"),
			clients+"|"+cert+file(t, strings.Repeat(" ", secure.MaxFileBytes+1)), clients),
		correct(says("found no certificate"), clients+"|"+cert+pair.key, clients),
		correct(says("is truncated or damaged"), clients+"|"+cert+file(t, text[:100]), clients),
		correct(says("); replace it"), clients+"|"+cert+block("CERTIFICATE"), clients),
		correct(says("has a passphrase"), clients+"|"+key+block("ENCRYPTED PRIVATE KEY"), clients),
		correct(says("and the leaf's key"), clients+"|"+key+ca.KeyFile, clients),
		correct(says("P-224"), weak.issue(nil).as("KAI_TLS"), clients),

		correct(says("set it, or unset "), peers+"KAI_CLUSTER_TLS_CA_FILE=",
			roots, keyPair{}.as("KAI_CLUSTER_TLS")),
		correct(says("certificates do not protect gossip"), own+"|"+roots,
			"KAI_GOSSIP_KEY="+keygen(), "KAI_CLUSTER_SECRET="+keygen()),
		correct(says("; renew it"), faulty(func(c *x509.Certificate) { c.NotAfter = c.NotBefore }), own),
		correct(says("is not valid before"), faulty(func(c *x509.Certificate) { c.NotBefore = c.NotAfter }), own),
		correct(says("does not allow both server and client authentication"),
			faulty(func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] }), own),
		correct(says("does not verify against"), peers+"KAI_CLUSTER_TLS_CA_FILE="+newAuthority(t).CertFile, roots),
		correct(says("lacks the name"),
			faulty(func(c *x509.Certificate) { c.DNSNames = nil })+"|KAI_CLUSTER_TLS_NAME=kai.internal", own),
	})
}

func TestUsersAreCorrected(t *testing.T) {
	hashed, err := users.FastHashedLine("other", "3q2+78r+ur7wDQ/Nq4kBI0VniavN7/7cuph2VDIQAf8=")
	if err != nil {
		t.Fatal(err)
	}
	whole := func(text string) string { return "KAI_AUTH_FILE=" + file(t, text) }
	line := func(want phrases, wrong string, remedies ...string) correction {
		for i := range remedies {
			remedies[i] = whole("app:secret\n" + remedies[i])
		}
		return correct(want, whole("app:secret\n"+wrong), remedies...)
	}
	forms := []string{
		"other:password", hashed, "read-only app", "prefix app a:", "reads app nearest", "errors app close",
		"limit app connections 100",
	}
	follow(t, []correction{
		correct(says("save it as UTF-8"), whole("a\x00:\x00b\x00"), whole("a:b")),
		correct(says("the file has no user"), whole("# nobody"), whole("a:b")),
		line(says("is neither a user nor a rule"), "allow app", forms...),
		line(says("it may be a rule, or a user with a password"), "read-only:app", "read-only app"),
		line(says("has an empty user name or password"), "other:", "other:password"),
		line(says("memcached reads it as a user"), "#other:password", "# other:password", "other:password"),
		line(says("use a shorter password"), "other:"+strings.Repeat("x", users.MaxCredential), "other:x"),
		line(says("for a user who has no password"), "read-only ap", "read-only app", ""),
		line(says("belongs on its own line"), "# a user"+hashed+"\nread-only other", hashed+"\nread-only other"),
		line(says("has a comment after its rule"), "read-only app # reports", "# reports\nread-only app"),
		line(says("has text after the user"), "read-only app now", "read-only app"),
		line(says("has no valid kind of reads"), "reads app any", "reads app nearest", "reads app quorum"),
		line(says("rule for the user's reads"), "reads app nearest\nreads app quorum", "reads app quorum"),
		line(says("has no valid handling of errors"), "errors app hide", "errors app close", "errors app reply"),
		line(says("rule for the user's errors"), "errors app close\nerrors app reply", "errors app reply"),
		line(says("has an invalid quoted prefix"), `prefix app "a"b`, `prefix app "a\"b\\"`),
		line(says("has a prefix with a space"), "prefix app a,b", "prefix app a\nprefix app b", `prefix app "a,b"`),
		line(says("needs a prefix of 1 to"), "prefix app", "prefix app a"),
		line(says("has no valid kind of limit"), "limit app keys 1",
			"limit app connections 100", "limit app requests 5000", "limit app storage 10GiB"),
		line(says("has a limit that"), "limit app storage much", "limit app storage 10GiB"),
		line(says("has a limit below 1"), "limit app requests 0", ""),
		line(says("contradicts an earlier limit"),
			"limit app requests 1\nlimit app requests 2", "limit app requests 2"),
		line(says("has a comment after its hash"), hashed+" # new", "# new\n"+hashed),
		line(says("has no valid password hash"), hashed[:40], hashed),
		line(says("needs a name without spaces or colons"), strings.Replace(hashed, "other", "a:b", 1), hashed),
		line(says("needs a hash of"), "hashed other pbkdf2-sha256:99999999:"+strings.SplitN(hashed, ":", 3)[2], hashed),
	})
}
