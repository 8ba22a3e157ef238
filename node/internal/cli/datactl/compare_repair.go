package datactl

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// repair has the proxy copy keys, and returns those that match afterwards.
func (c *comparison) repair(ctx context.Context, keys [][]byte) (map[string]bool, error) {
	repaired, suspects := map[string]bool{}, make([]*suspect, len(keys))
	for i, key := range keys {
		repaired[string(key)], suspects[i] = true, &suspect{key: key}
	}
	for chunk := range slices.Chunk(keys, pipelineKeys) {
		if err := c.proxy.retry(ctx, func() error { return c.proxy.requestCopies(chunk) }); err != nil {
			return nil, fmt.Errorf("cannot repair through %s: %w", c.proxy.server.Addr, err)
		}
	}
	suspects, err := c.look(ctx, suspects)
	if err != nil {
		return nil, err
	}
	if suspects, err = c.settle(ctx, suspects); err != nil {
		return nil, err
	}
	for _, s := range suspects {
		delete(repaired, string(s.key))
	}
	return repaired, nil
}

// requestCopies sends the proxy a me for each key. That command changes nothing, but the proxy does not count it among
// the reads, so it copies the key as it does after a write. A copy that fails is no error here: the key still differs.
func (c *conn) requestCopies(keys [][]byte) error {
	if err := c.sendMeta("me", keys, ""); err != nil {
		return err
	}
	for range keys {
		line, err := c.line()
		if err != nil {
			return err
		}
		if word, _, _ := strings.Cut(string(line), " "); word != "ME" && word != "EN" && word != "SERVER_ERROR" {
			return &ReplyError{string(line)}
		}
	}
	return nil
}
