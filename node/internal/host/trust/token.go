package trust

import (
	"encoding/base64"
	"fmt"

	"kai/node/internal/host/config"
)

// AdminTokens derives a token for the admin port from each cluster secret. Nodes without tokens of their own accept
// them, so that commands such as kai backup seal reach every node with the secret alone. Its holder could act as a
// node anyway, and a token does not reveal the secret.
func AdminTokens(secrets config.Secrets) (tokens []string, err error) {
	for _, secret := range secrets {
		key, err := derive(secret.Bytes(), adminLabel)
		if err != nil {
			return nil, fmt.Errorf("KAI_CLUSTER_SECRET: %w", err)
		}
		tokens = append(tokens, base64.StdEncoding.EncodeToString(key))
	}
	return tokens, nil
}
