package config

import (
	"bytes"
	"fmt"
)

// ClusterSecretBytes is the size of the shortest KAI_CLUSTER_SECRET.
const ClusterSecretBytes = 32

// ClusterTLSMode is a step in turning on protection between the nodes of a running cluster.
type ClusterTLSMode uint8

const (
	// ClusterTLSDefault is ClusterTLSRequire on a node that has a credential, and keeps any other on loopback.
	ClusterTLSDefault ClusterTLSMode = iota
	// ClusterTLSAccept sends as a node without the credential does, and accepts both forms.
	ClusterTLSAccept
	// ClusterTLSSend sends protected traffic only, and accepts both forms.
	ClusterTLSSend
	// ClusterTLSRequire sends and accepts protected traffic only.
	ClusterTLSRequire
	// ClusterTLSOff opens the peer port without protection, even if the node has a credential.
	ClusterTLSOff
)

func (m ClusterTLSMode) String() string {
	return [...]string{"", "accept", "send", "require", "off"}[m]
}

// UnmarshalText accepts off, accept, send and require (or required, as in KAI_TLS_MODE).
func (m *ClusterTLSMode) UnmarshalText(text []byte) error {
	if bytes.EqualFold(text, []byte(required)) {
		text = []byte("require")
	}
	return oneOf(m, text, ClusterTLSDefault, ClusterTLSOff, ClusterTLSAccept, ClusterTLSSend, ClusterTLSRequire)
}

// Migrating reports whether a node in this mode still accepts nodes that have no credential.
func (m ClusterTLSMode) Migrating() bool { return m == ClusterTLSAccept || m == ClusterTLSSend }

// HasClusterCredential reports whether the node can authenticate itself to other nodes.
func (c Config) HasClusterCredential() bool {
	return c.ClusterTLSMode != ClusterTLSOff && (len(c.ClusterSecret) > 0 || c.ClusterTLSCertFile != "")
}

// GossipKeyIgnored reports whether KAI_CLUSTER_SECRET has replaced a KAI_GOSSIP_KEY that is still set.
func (c Config) GossipKeyIgnored() bool {
	return len(c.GossipKey) > 0 && len(c.ClusterSecret) > 0 && c.ClusterTLSCAFile == "" &&
		!c.ClusterTLSMode.Migrating() && c.ClusterTLSMode != ClusterTLSOff
}

// checkClusterTLS validates the settings that protect the peer and gossip ports. The node reads the certificates.
func (l *loader) checkClusterTLS(c *Config) {
	const (
		secret, mode  = "KAI_CLUSTER_SECRET", "KAI_CLUSTER_TLS_MODE"
		cert, key, ca = "KAI_CLUSTER_TLS_CERT_FILE", "KAI_CLUSTER_TLS_KEY_FILE", "KAI_CLUSTER_TLS_CA_FILE"
	)
	for _, s := range c.ClusterSecret {
		if problem := weakness(s.raw); problem != "" {
			l.rejectWith(secret, problem, "use the output of kai keygen")
		}
	}
	l.pemPath(cert, &c.ClusterTLSCertFile)
	l.pemPath(key, &c.ClusterTLSKeyFile)
	l.pemPath(ca, &c.ClusterTLSCAFile)
	// A secret that did not load has its own fault, and must not be reported as missing too.
	hasSecret := l.values[secret] != "" || l.values[secret+"_FILE"] != ""
	needs := func(variable, other string) {
		if l.values[variable] != "" && l.values[other] == "" {
			l.rejectWith(other, "is needed with "+variable, "set it, or unset "+variable)
		}
	}
	needs(cert, key)
	needs(key, cert)
	needs(cert, ca)
	needs("KAI_CLUSTER_TLS_NAME", ca)
	switch ownCert := c.ClusterTLSCertFile != ""; {
	case !hasSecret && !ownCert && c.ClusterTLSCAFile != "":
		needs(ca, cert)
	case !hasSecret && !ownCert && c.ClusterTLSMode != ClusterTLSDefault && c.ClusterTLSMode != ClusterTLSOff:
		l.rejectWith(mode, "needs a credential", "set "+secret+" to the output of kai keygen, or unset "+mode)
	case !hasSecret && ownCert && l.values["KAI_GOSSIP_KEY"] == "" && c.GossipKeyFile == "":
		l.rejectWith("KAI_GOSSIP_KEY", "is needed with "+cert+", because certificates do not protect gossip",
			"set it or "+secret+" to the output of kai keygen")
	}
	if c.ClusterTLSName != "" && !isHostName(c.ClusterTLSName) {
		l.reject("KAI_CLUSTER_TLS_NAME", "is not a DNS name")
	}
	if c.GossipKeyIsNew && !c.ClusterTLSMode.Migrating() {
		l.warn("KAI_GOSSIP_KEY_IS_NEW", "has no effect unless "+mode+" is accept or send", "unset it")
	}
	if c.GossipKeyIgnored() {
		l.warn("KAI_GOSSIP_KEY", "is ignored, because "+secret+" encrypts gossip",
			"unset it; if other nodes do not have the secret yet, set "+mode+"=accept")
	}
}

// weakness says why a secret cannot be random, or returns "". It catches typed and patterned values only.
func weakness(secret []byte) string {
	if len(secret) < ClusterSecretBytes {
		return fmt.Sprintf("is too short: it holds %d bytes, and needs at least %d", len(secret), ClusterSecretBytes)
	}
	const fewestDistinct = 8
	values, steps := map[byte]bool{}, map[byte]bool{}
	for i := 1; i < len(secret); i++ {
		values[secret[i]], steps[secret[i]-secret[i-1]] = true, true
	}
	repeats := false
	for period := 1; period <= len(secret)/2; period++ {
		repeats = repeats || bytes.HasPrefix(secret, secret[period:])
	}
	if repeats || len(values) < fewestDistinct || len(steps) < fewestDistinct {
		return "is not random: it repeats or follows a pattern"
	}
	return ""
}
