package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"kai/node/durable"
	"kai/node/internal/host/config"
)

func (a app) keygenCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "keygen", Short: "Print a new random secret", Args: cobra.NoArgs,
		Long: `Print 32 random bytes in base64. The output is valid for KAI_CLUSTER_SECRET,
KAI_ADMIN_TOKEN, KAI_ADMIN_READ_TOKEN, KAI_GOSSIP_KEY and KAI_BACKUP_KEY. Generate a
separate secret for each of them, and give all nodes of a cluster the same ones.`,
		Example: `  kai keygen --file cluster.secret
  KAI_CLUSTER_SECRET_FILE=cluster.secret kai`,
		RunE: func(*cobra.Command, []string) error {
			if file != "" {
				return createSecret(file)
			}
			if _, err := fmt.Fprintln(a.stdout, newSecret()); err != nil {
				return failed{exitFailure, fmt.Errorf("cannot write the secret: %w", err)}
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "file", "", "write the secret to this file with mode 0600, unless the file exists")
	return cmd
}

// createSecret keeps an existing file, so that a deployment can run it before every start.
func createSecret(path string) error {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = durable.WriteFile(path, []byte(newSecret()+"\n"), 0o600)
	}
	if err != nil {
		return failed{exitFailure, fmt.Errorf("cannot write the secret: %w", err)}
	}
	return nil
}

func newSecret() string {
	secret := make([]byte, config.ClusterSecretBytes)
	_, _ = rand.Read(secret) // never fails
	return base64.StdEncoding.EncodeToString(secret)
}
