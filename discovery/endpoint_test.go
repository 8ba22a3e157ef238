package discovery

import (
	"os"
	"strings"
	"testing"
)

// This test only computes URLs. It sends no request.
func TestEndpointFollowsSDKSettings(t *testing.T) {
	const services = "services = s\n[services s]\nauto_scaling =\n  endpoint_url = http://service.test\n"
	for _, c := range []struct{ region, env, profile, want string }{
		{"us-east-1", "", "", "https://autoscaling.us-east-1.amazonaws.com/"},
		{"cn-north-1", "", "", "https://autoscaling.cn-north-1.amazonaws.com.cn/"},
		{"us-east-1", "AWS_USE_FIPS_ENDPOINT=true", "", "https://autoscaling-fips.us-east-1.amazonaws.com/"},
		{"us-gov-west-1", "AWS_USE_FIPS_ENDPOINT=true", "", "https://autoscaling.us-gov-west-1.amazonaws.com/"},
		{"us-east-1", "", "use_dualstack_endpoint = true", "https://autoscaling.us-east-1.api.aws/"},
		{"r", "AWS_USE_FIPS_ENDPOINT=false", "use_fips_endpoint = true", "https://autoscaling.r.amazonaws.com/"},
		{"r", "", "endpoint_url = http://profile.test", "http://profile.test/"},
		{"r", "", "endpoint_url = http://profile.test\n" + services, "http://service.test/"},
		{"r", "AWS_ENDPOINT_URL=http://env.test/", services, "http://env.test/"},
		{"r", "AWS_ENDPOINT_URL=http://env.test AWS_ENDPOINT_URL_AUTO_SCALING=http://as.test", "", "http://as.test/"},
		{"r", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", services, "https://autoscaling.r.amazonaws.com/"},
	} {
		t.Run("", func(t *testing.T) {
			for _, variable := range os.Environ() {
				if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
					t.Setenv(name, "")
				}
			}
			t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
			t.Setenv("AWS_CONFIG_FILE", writeFile(t, "config", "[default]\n"+c.profile))
			for variable := range strings.FieldsSeq(c.env) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			cfg, err := (&ec2{region: c.region}).load(t.Context())
			if got := awsEndpoint(t.Context(), cfg, "autoscaling"); err != nil || got != c.want {
				t.Errorf("%+v: %s, %v", c, got, err)
			}
		})
	}
}
