package trust

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"sync"
	"sync/atomic"

	"kai/node/internal/base/secure"
	"kai/node/internal/host/config"
)

// ownCertificate is the operator's certificate that a node presents. It follows its files, but only to a certificate
// that the node would accept from a peer: links outlast a wrong renewal, which would otherwise show at a reconnect.
type ownCertificate struct {
	files    *secure.Watched[tls.Certificate]
	verifier verifier
	inUse    atomic.Pointer[tls.Certificate]

	mu       sync.Mutex
	state    secure.State // of inUse
	roots    *x509.CertPool
	rejected error // why the certificate of files does not verify against roots
}

func watchOwn(cfg config.Config, v verifier) (*ownCertificate, error) {
	files, err := secure.WatchKeyPair(
		secure.File{Variable: "KAI_CLUSTER_TLS_CERT_FILE", Path: cfg.ClusterTLSCertFile},
		secure.File{Variable: "KAI_CLUSTER_TLS_KEY_FILE", Path: cfg.ClusterTLSKeyFile})
	if err != nil {
		return nil, err
	}
	o := &ownCertificate{files: files, verifier: v}
	if o.judge(); o.rejected != nil {
		return nil, o.rejected
	}
	return o, nil
}

// Get returns the certificate to present.
func (o *ownCertificate) Get() *tls.Certificate { return o.inUse.Load() }

// State implements secure.Reloadable.
func (o *ownCertificate) State() secure.State {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state
}

// Poll implements secure.Reloadable. A rejected certificate is checked at every poll, because it becomes usable when
// the CA file follows it or its validity begins. The one in use is checked again when the CA file changes.
func (o *ownCertificate) Poll() bool {
	changed := o.files.Poll()
	o.mu.Lock()
	defer o.mu.Unlock()
	wasRejected := o.rejected != nil
	if changed || wasRejected || o.roots != *o.verifier.roots.Get() {
		o.judge()
	}
	return changed || wasRejected != (o.rejected != nil)
}

func (o *ownCertificate) judge() {
	candidate, state := o.files.Get(), o.files.State()
	o.roots = *o.verifier.roots.Get()
	if o.rejected = o.verify(candidate); o.rejected == nil {
		o.inUse.Store(candidate)
		o.state = state
	}
	o.state.Err = cmp.Or(state.Err, o.rejected)
}

func (o *ownCertificate) verify(pair *tls.Certificate) error {
	var chain []*x509.Certificate
	for _, der := range pair.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return fmt.Errorf("KAI_CLUSTER_TLS_CERT_FILE: %w", err)
		}
		chain = append(chain, c)
	}
	if err := o.verifier.verifyIssued(chain); err != nil {
		return fmt.Errorf("KAI_CLUSTER_TLS_CERT_FILE: the certificate %w", err)
	}
	return nil
}
