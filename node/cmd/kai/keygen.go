package main

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/spf13/cobra"

	"kai/node/internal/host/config"
)

func (a app) keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use: "keygen", Short: "Print a new random secret", Args: cobra.NoArgs,
		Long: `Print 32 random bytes in base64. The output is valid for KAI_CLUSTER_SECRET,
KAI_ADMIN_TOKEN, KAI_ADMIN_READ_TOKEN, KAI_GOSSIP_KEY and KAI_BACKUP_KEY. Generate a
separate secret for each of them, and give all nodes of a cluster the same ones.`,
		Example: `  (umask 077; kai keygen > cluster.secret)
  KAI_CLUSTER_SECRET_FILE=cluster.secret kai`,
		RunE: func(*cobra.Command, []string) error {
			if _, err := fmt.Fprintln(a.stdout, newSecret()); err != nil {
				return failed{exitFailure, fmt.Errorf("cannot write the secret: %w", err)}
			}
			return nil
		},
	}
}

func newSecret() string {
	secret := make([]byte, config.ClusterSecretBytes)
	_, _ = rand.Read(secret) // never fails
	return base64.StdEncoding.EncodeToString(secret)
}
