package discovery

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"cloud.google.com/go/compute/metadata"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
)

// Place is where this machine is, as its cloud calls it.
type Place struct {
	// Instance and Zone; both empty: there is no cloud to ask.
	Instance, Zone string
	// Cloud is aws or gcp, as OpenTelemetry calls them.
	Cloud string
}

// Region is that of the zone, by how the clouds name them: us-east-1a and us-west-2-lax-1a are of us-east-1 and us-west-2, europe-west1-b is of
// europe-west1. Empty if the name is of another kind.
func (p Place) Region() string {
	switch p.Cloud {
	case "aws":
		return awsRegion.FindString(p.Zone)
	case "gcp":
		if region, _, ok := strings.CutLast(p.Zone, "-"); ok {
			return region
		}
	}
	return ""
}

var awsRegion = regexp.MustCompile(`^[a-z]{2}(-[a-z]+)+-[0-9]+`)

// Here asks the metadata service of the first cloud in a specification (aws: with IMDSv2, or gce:) where this machine
// is. Like the SDKs, it respects AWS_EC2_METADATA_SERVICE_ENDPOINT and GCE_METADATA_HOST. Without a cloud it does no
// I/O. It blocks until it has an answer, its retries are used up, or ctx ends.
func Here(ctx context.Context, spec string) (p Place, err error) {
	scheme, rest := firstCloud(spec)
	switch scheme {
	case "aws":
		err = page(ctx, func(ctx context.Context) error { return inEC2(ctx, &p) })
	case "gce":
		err = page(ctx, func(ctx context.Context) error { return inGCE(ctx, &p) })
	}
	if err != nil {
		return Place{}, fmt.Errorf("discovery: %s:%s: cannot get this machine's zone from the metadata service: %w",
			scheme, rest, err)
	}
	return p, nil
}

func inEC2(ctx context.Context, p *Place) error {
	p.Cloud = "aws"
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return err
	}
	client := imds.NewFromConfig(cfg)
	for path, to := range map[string]*string{"instance-id": &p.Instance, "placement/availability-zone": &p.Zone} {
		if *to, err = metadataOf(ctx, client, path); err == nil && *to == "" {
			err = errors.New(path + " is empty")
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errTryAgain, err)
		}
	}
	return nil
}

func inGCE(ctx context.Context, p *Place) (err error) {
	p.Cloud = "gcp"
	if p.Instance, err = metadata.InstanceIDWithContext(ctx); err == nil {
		p.Zone, err = metadata.ZoneWithContext(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errTryAgain, err)
	}
	return nil
}

// maxName is the longest name of an instance or a zone that is taken.
const maxName = 256
