// Package backupctl implements the workflows behind "kai backup". They run on an operator's machine, and use only
// the bucket and the nodes' admin API. Results carry the JSON field names that the commands print.
//
// A count of records always means user records: values that clients stored, without tombstones or internal records.
package backupctl

import (
	"context"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/cli/progress"
)

// Controller runs workflows against one bucket and one cluster.
type Controller struct {
	Bucket *backup.Bucket
	// Admin is the admin address of any node of the cluster. Workflows that need only the bucket ignore it.
	Admin string
	// Client makes every admin client that a workflow uses.
	Client ClientFactory
	// Timeout bounds a short admin request.
	Timeout  time.Duration
	Progress progress.Reporter
	// ReadBackBytes is optional; see lost.Workflow.
	ReadBackBytes int64
}

// ClientFactory returns the client for an admin address.
type ClientFactory func(addr string) console.Client

// ClientsLike returns a factory whose clients share the credentials and connections of client.
func ClientsLike(client console.Client) ClientFactory {
	return func(addr string) console.Client {
		other := client
		other.Addr = addr
		return other
	}
}

// pollInterval is the time between two checks while a workflow waits for the nodes.
const pollInterval = time.Second

func (c Controller) status(ctx context.Context) (console.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	st, err := c.Client(c.Admin).Status(ctx)
	if err != nil {
		return st, &StatusError{err}
	}
	return st, nil
}
