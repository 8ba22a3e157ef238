package discovery

import (
	"context"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
)

// sdkIDs are the names of services in the SDK's endpoint settings.
var sdkIDs = map[string]string{"ec2": "EC2", "autoscaling": "Auto Scaling"}

// endpointSource is a layer of the SDK's configuration: the environment or a profile.
type endpointSource interface {
	GetServiceBaseEndpoint(ctx context.Context, sdkID string) (string, bool, error)
	GetUseFIPSEndpoint(context.Context) (aws.FIPSEndpointState, bool, error)
	GetUseDualStackEndpoint(context.Context) (aws.DualStackEndpointState, bool, error)
}

// awsEndpoint returns the URL of a service. A configured URL wins; regions outside the commercial, GovCloud and China
// partitions need one.
func awsEndpoint(ctx context.Context, cfg aws.Config, service string) string {
	var custom string
	var fips aws.FIPSEndpointState
	var dualStack aws.DualStackEndpointState
	for _, layer := range cfg.ConfigSources { // in order of precedence; their getters do not fail
		source, ok := layer.(endpointSource)
		if !ok {
			continue
		}
		if custom == "" {
			custom, _, _ = source.GetServiceBaseEndpoint(ctx, sdkIDs[service])
		}
		if _, isEnv := layer.(config.EnvConfig); isEnv && custom == "" {
			custom = os.Getenv("AWS_ENDPOINT_URL")
		}
		if fips == aws.FIPSEndpointStateUnset {
			fips, _, _ = source.GetUseFIPSEndpoint(ctx)
		}
		if dualStack == aws.DualStackEndpointStateUnset {
			dualStack, _, _ = source.GetUseDualStackEndpoint(ctx)
		}
	}
	if custom == "" {
		custom = aws.ToString(cfg.BaseEndpoint)
	}
	if ignore, _, _ := config.GetIgnoreConfiguredEndpoints(ctx, cfg.ConfigSources); custom != "" && !ignore {
		return strings.TrimSuffix(custom, "/") + "/"
	}
	return regionalEndpoint(service, cfg.Region,
		fips == aws.FIPSEndpointStateEnabled, dualStack == aws.DualStackEndpointStateEnabled)
}

func regionalEndpoint(service, region string, fips, dualStack bool) string {
	domain, dualStackDomain := "amazonaws.com", "api.aws"
	if strings.HasPrefix(region, "cn-") {
		domain, dualStackDomain = "amazonaws.com.cn", "api.amazonwebservices.com.cn"
	}
	if dualStack {
		domain = dualStackDomain
	}
	if fips && (dualStack || !strings.HasPrefix(region, "us-gov-")) { // GovCloud's default endpoints are FIPS
		service += "-fips"
	}
	return "https://" + service + "." + region + "." + domain + "/"
}
