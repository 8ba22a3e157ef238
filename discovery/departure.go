package discovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"cloud.google.com/go/compute/metadata"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
)

// Departure is a cloud's notice that this machine is to end.
type Departure struct {
	// Why, in words.
	Why string
	// By is when the machine ends at the latest; zero: the notice does not say.
	By time.Time

	group *asg // that waits for this machine; nil: none does
}

// LookEvery is how often the metadata service is asked for notices.
const LookEvery = 5 * time.Second

// AwaitDeparture returns the first notice that this machine will be terminated: a spot interruption or an Auto Scaling
// termination on EC2, or a preemption on Compute Engine. If known is not nil, it waits for a notice that adds to it,
// because spot capacity may be reclaimed while a group waits for the machine. It polls the metadata service of the
// first cloud in spec, if any, and passes the first error of each outage to report. It returns nil when ctx ends.
func AwaitDeparture(ctx context.Context, spec string, known *Departure, report func(error)) *Departure {
	look := func(context.Context) (*Departure, error) { return nil, nil }
	switch scheme, rest := firstCloud(spec); scheme {
	case "aws":
		e := &ec2{}
		if f, err := parseAWS(rest); err == nil {
			e = f.(*ec2)
		}
		look = e.departure
	case "gce":
		look = preempted
	}
	failed := false
	tick := time.NewTicker(LookEvery)
	defer tick.Stop()
	for ; ctx.Err() == nil; waitFor(ctx, tick) {
		one, cancel := context.WithTimeout(ctx, LookEvery)
		d, err := look(one)
		cancel()
		if d != nil && d.saysMoreThan(known) {
			return d
		}
		if err != nil && !failed && ctx.Err() == nil {
			report(err)
		}
		failed = err != nil
	}
	return nil
}

// saysMoreThan reports that the machine ends sooner than was known, or that a group waits for it of which that was not known.
func (d *Departure) saysMoreThan(known *Departure) bool {
	return known == nil || !d.By.IsZero() && (known.By.IsZero() || d.By.Before(known.By)) || d.group != nil && known.group == nil
}

func waitFor(ctx context.Context, tick *time.Ticker) {
	select {
	case <-ctx.Done():
	case <-tick.C:
	}
}

// departure looks once.
func (e *ec2) departure(ctx context.Context) (*Departure, error) {
	cfg, err := e.load(ctx)
	if err != nil {
		return nil, fmt.Errorf("discovery: aws: %w", err)
	}
	client := imds.NewFromConfig(cfg)
	state, err := metadataOf(ctx, client, "autoscaling/target-lifecycle-state")
	if err != nil {
		return nil, err
	}
	action, err := metadataOf(ctx, client, "spot/instance-action")
	if err != nil {
		return nil, err
	}
	d := &Departure{}
	if action != "" {
		var notice struct {
			Action string    `json:"action"`
			Time   time.Time `json:"time"`
		}
		if err := json.Unmarshal([]byte(action), &notice); err != nil {
			return nil, fmt.Errorf("discovery: aws: spot/instance-action: %w", err)
		}
		d.Why, d.By = "spot interruption: "+notice.Action, notice.Time
	}
	if state == "Terminated" {
		instance, err := metadataOf(ctx, client, "instance-id")
		if err != nil {
			return nil, err
		}
		d.Why = cmp.Or(d.Why, "terminated by its autoscaling group")
		d.group = &asg{cfg: cfg, instance: instance, noticed: time.Now()}
	}
	if d.Why == "" {
		return nil, nil
	}
	return d, nil
}

// metadataOf is what IMDSv2 tells; nothing if there is no such thing.
func metadataOf(ctx context.Context, client *imds.Client, path string) (string, error) {
	answer, err := client.GetMetadata(ctx, &imds.GetMetadataInput{Path: path})
	var status interface{ HTTPStatusCode() int }
	if errors.As(err, &status) && status.HTTPStatusCode() == http.StatusNotFound {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("discovery: aws: %w", err)
	}
	defer answer.Content.Close() //nolint:errcheck // read only
	content, err := io.ReadAll(io.LimitReader(answer.Content, maxName))
	return strings.TrimSpace(string(content)), err
}

// preempted looks once. What ends otherwise on Compute Engine sends SIGTERM by shutting down.
func preempted(ctx context.Context) (*Departure, error) {
	now, err := metadata.GetWithContext(ctx, "instance/preempted")
	if err != nil {
		return nil, fmt.Errorf("discovery: gce: %w", err)
	}
	if now != "TRUE" {
		return nil, nil
	}
	return &Departure{Why: "preemption", By: time.Now().Add(preemptionNotice)}, nil
}

// preemptionNotice is what Compute Engine leaves between notice and end.
const preemptionNotice = 30 * time.Second
