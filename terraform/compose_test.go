package terraform

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

type composeService struct {
	Image                                         string
	Profiles, Entrypoint, Command, Ports, Volumes []string
	Environment                                   map[string]string
}

func readYAML(t *testing.T, path string, into any) {
	t.Helper()
	check(t, yaml.Unmarshal([]byte(read(t, path)), into))
}

func composeServices(t *testing.T) map[string]composeService {
	t.Helper()
	var file struct{ Services map[string]composeService }
	readYAML(t, "compose/compose.yaml", &file)
	return file.Services
}

// mounted returns the file of this repository that the container sees at path.
func (s composeService) mounted(t *testing.T, path string) string {
	t.Helper()
	for _, volume := range s.Volumes {
		parts := strings.Split(volume, ":")
		if rest, ok := strings.CutPrefix(path, parts[1]); ok && (rest == "" || rest[0] == '/') {
			source := filepath.Join("compose", parts[0], rest)
			_, err := os.Stat(source)
			check(t, err)
			return source
		}
	}
	t.Fatalf("%s has no mount for %s", s.Image, path)
	return ""
}

// serves checks that hostPort names a service and one of its ports.
func serves(t *testing.T, services map[string]composeService, hostPort string) {
	t.Helper()
	host, port, _ := strings.Cut(hostPort, ":")
	if !slices.ContainsFunc(services[host].Ports, func(p string) bool { return strings.HasSuffix(p, ":"+port) }) {
		t.Errorf("no service listens on %s", hostPort)
	}
}

func TestComposeNodesShareTheGeneratedSecret(t *testing.T) {
	services := composeServices(t)
	generator := services["secret"]
	written := generator.inVolume(generator.Command[len(generator.Command)-1])
	for _, name := range []string{"kai-1", "kai-2", "kai-3"} {
		node := services[name]
		if got := node.inVolume(node.Environment["KAI_CLUSTER_SECRET_FILE"]); got != written || got == "" {
			t.Errorf("%s reads its secret from %q, but it is in %q", name, got, written)
		}
	}
}

// inVolume returns the volume and the name of the file that the container sees at path, or "".
func (s composeService) inVolume(path string) string {
	for _, volume := range s.Volumes {
		if parts := strings.Split(volume, ":"); parts[1] == filepath.Dir(path) {
			return parts[0] + "/" + filepath.Base(path)
		}
	}
	return ""
}

func TestComposeMonitoringIsPinnedAndLocal(t *testing.T) {
	services := composeServices(t)
	for _, name := range []string{"prometheus", "grafana", "jaeger"} {
		s := services[name]
		if !regexp.MustCompile(`:v?\d+\.\d+\.\d+$`).MatchString(s.Image) || fmt.Sprint(s.Profiles) != "[monitoring]" {
			t.Errorf("%s has the image %q and the profiles %q", name, s.Image, s.Profiles)
		}
		for _, port := range s.Ports {
			if !strings.HasPrefix(port, "127.0.0.1:") {
				t.Errorf("%s publishes %s", name, port)
			}
		}
	}
	_, version, _ := strings.Cut(services["jaeger"].Image, ":")
	contains(t, read(t, "../telemetry/jaeger/go.mod"), "github.com/jaegertracing/jaeger v"+version+" ")
}

func TestComposePrometheusFindsItsFilesAndNodes(t *testing.T) {
	services := composeServices(t)
	prometheus := services["prometheus"]
	var config struct {
		Rules []string `yaml:"rule_files"`
		Jobs  []struct {
			Authorization map[string]string
			Static        []struct{ Targets []string } `yaml:"static_configs"`
		} `yaml:"scrape_configs"`
	}
	readYAML(t, prometheus.mounted(t, strings.TrimPrefix(prometheus.Command[0], "--config.file=")), &config)
	contains(t, strings.Join(prometheus.Command, " "), "--enable-feature=exemplar-storage")
	contains(t, read(t, prometheus.mounted(t, config.Rules[0])), "- alert: ")
	job := config.Jobs[0]
	contains(t, read(t, prometheus.mounted(t, prometheus.Entrypoint[1])), ">"+job.Authorization["credentials_file"]+")")
	for name := range services {
		if strings.HasPrefix(name, "kai-") && !slices.Contains(job.Static[0].Targets, name+":11214") {
			t.Errorf("%s is not scraped", name)
		}
	}
}

func TestComposeGrafanaFindsItsFilesAndSources(t *testing.T) {
	services := composeServices(t)
	grafana := services["grafana"]
	grafana.mounted(t, grafana.Environment["GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH"])
	var provisioned struct {
		Providers   []struct{ Options struct{ Path string } }
		Datasources []struct {
			Type, URL string
			JSONData  struct {
				Links []struct{ Name, URL string } `yaml:"exemplarTraceIdDestinations"`
			} `yaml:"jsonData"`
		}
	}
	readYAML(t, grafana.mounted(t, "/etc/grafana/provisioning/dashboards/kai.yml"), &provisioned)
	readYAML(t, grafana.mounted(t, "/etc/grafana/provisioning/datasources/kai.yml"), &provisioned)
	types := map[string]bool{}
	for _, source := range provisioned.Datasources {
		types[source.Type] = true
		serves(t, services, strings.TrimPrefix(source.URL, "http://"))
	}

	files, err := filepath.Glob(grafana.mounted(t, provisioned.Providers[0].Options.Path) + "/*.json")
	check(t, err)
	var links []string // every variable of every dashboard, set to an exemplar's label
	for _, file := range files {
		var board struct {
			UID        string
			Templating struct {
				List []struct {
					Name, Type string
					Query      any
				}
			}
		}
		check(t, json.Unmarshal([]byte(read(t, file)), &board))
		for _, v := range board.Templating.List {
			links = append(links, "/d/"+board.UID+"?var-"+v.Name+"=$${__value.raw}")
			if v.Type == "datasource" && !types[fmt.Sprint(v.Query)] {
				t.Errorf("%s needs a data source of type %v", file, v.Query)
			}
		}
	}
	exemplar := provisioned.Datasources[0].JSONData.Links
	if len(exemplar) != 1 || exemplar[0].Name != "trace_id" || !slices.Contains(links, exemplar[0].URL) {
		t.Errorf("exemplars do not link to a variable of a dashboard: %+v", exemplar)
	}
}

// Prometheus does not start when it could show no traces or no metrics, and names the fix.
func TestComposePrometheusRefusesHalfASetup(t *testing.T) {
	for fix, env := range map[string][]string{
		"COMPOSE_PROFILES=monitoring": {"NODES_EXPORT_TRACES="},
		"Set KAI_ADMIN_READ_TOKEN":    {"NODES_EXPORT_TRACES=yes", "NODES_HAVE_ADMIN_TOKEN=yes"},
	} {
		cmd := exec.Command("/bin/sh", "compose/monitoring/prometheus.sh")
		cmd.Env = append(env, "PATH="+t.TempDir())
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != 2 || !strings.Contains(string(out), fix) {
			t.Errorf("with %q: %v: %s", env, cmd.ProcessState, out)
		}
	}
}

// Docker Compose accepts the file, and the nodes get an endpoint and tokens only when asked.
func TestComposeConfig(t *testing.T) {
	if _, err := exec.LookPath("docker-compose"); err != nil {
		missing(t, "docker-compose")
	}
	type environments map[string]struct{ Environment map[string]string }
	resolve := func(env ...string) environments {
		cmd := exec.Command("docker-compose", "--env-file", os.DevNull, "config", "--format", "json")
		cmd.Dir, cmd.Env, cmd.Stderr = "compose", append(env, "HOME="+t.TempDir()), t.Output()
		out, err := cmd.Output()
		check(t, err)
		var config struct{ Services environments }
		check(t, json.Unmarshal(out, &config))
		return config.Services
	}

	plain := resolve()
	for name, value := range plain["kai-1"].Environment {
		if value != "" && name != "KAI_DISCOVERY" && name != "KAI_BOOTSTRAP_EXPECT" && name != "KAI_CLUSTER_SECRET_FILE" {
			t.Errorf("without the profile, a node has %s=%s", name, value)
		}
	}
	full := resolve("COMPOSE_PROFILES=monitoring", "KAI_EXPIRATION=false",
		"KAI_ADMIN_TOKEN=a", "KAI_ADMIN_READ_TOKEN=r")
	if len(plain) != 4 || len(full) != 7 {
		t.Errorf("%d services without the profile and %d with it", len(plain), len(full))
	}
	for _, name := range []string{"kai-1", "kai-2", "kai-3"} {
		env := full[name].Environment
		if env["KAI_ADMIN_TOKEN"]+env["KAI_ADMIN_READ_TOKEN"] != "ar" {
			t.Errorf("%s lacks a secret: %v", name, env)
		}
		if env["KAI_EXPIRATION"] != "false" {
			t.Errorf("%s ignores KAI_EXPIRATION: %v", name, env)
		}
		endpoint, err := url.Parse(env["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"])
		check(t, err)
		serves(t, composeServices(t), endpoint.Host)
	}
	const want = "map[KAI_ADMIN_READ_TOKEN:r NODES_EXPORT_TRACES:yes NODES_HAVE_ADMIN_TOKEN:yes]"
	if got := fmt.Sprint(full["prometheus"].Environment); got != want {
		t.Errorf("Prometheus has the environment %s, want %s", got, want)
	}
}
