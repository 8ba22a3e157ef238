package trust

import (
	"fmt"
	"slices"

	"kai/node/internal/host/config"
)

// gossipFor chooses keys so that nodes in adjacent steps of a change understand each other. A cluster that already
// encrypts gossip never accepts plaintext on the way.
func gossipFor(cfg config.Config) (Gossip, error) {
	var given, derived [][]byte
	if cfg.ClusterTLSMode == config.ClusterTLSOff {
		cfg.ClusterSecret = nil
	}
	if !cfg.GossipKeyIgnored() {
		for _, key := range cfg.GossipKey {
			given = append(given, key.Bytes())
		}
	}
	for _, secret := range cfg.ClusterSecret {
		key, err := derive(secret.Bytes(), gossipLabel)
		if err != nil {
			return Gossip{}, fmt.Errorf("KAI_CLUSTER_SECRET: %w", err)
		}
		derived = append(derived, key)
	}
	firstStep := cfg.ClusterTLSMode == config.ClusterTLSAccept
	wasPlaintext := len(given) == 0 || cfg.GossipKeyIsNew
	g := Gossip{
		Keys:            slices.Concat(derived, given),
		AcceptPlaintext: wasPlaintext && cfg.ClusterTLSMode.Migrating(), SendPlaintext: wasPlaintext && firstStep,
	}
	if firstStep || cfg.ClusterTLSCertFile != "" {
		g.Keys = slices.Concat(given, derived)
	}
	return g, nil
}
