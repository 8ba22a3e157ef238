package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	repository = "../../../.."
	account    = "123456789012"
)

// needIsolation skips a test outside .dev/prove-test, and fails it if anything but loopback could be reached.
func needIsolation(t *testing.T) {
	t.Helper()
	if os.Getenv("KAI_INFRA") == "" {
		t.Skip("KAI_INFRA is not set: .dev/prove-test runs this")
	}
	interfaces, err := net.Interfaces()
	check(t, err)
	for _, i := range interfaces {
		if i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp {
			t.Fatalf("%s is up: run .dev/prove-test, which makes a network namespace", i.Name)
		}
	}
}

func mustRun(t *testing.T, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Env, cmd.Stderr = env, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("%s %v: %v", name, args, err)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return string(data)
}

// awaitText waits until a file matches a pattern, and returns the match.
func awaitText(t *testing.T, path, pattern string) (match string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	check(t, newProgress(io.Discard).await(t.Context(), 10*time.Minute, func() error {
		match = wanted.FindString(read(t, path))
		if match == "" {
			return fmt.Errorf("%q is missing from:\n%s", pattern, read(t, path))
		}
		return nil
	}))
	return match
}

// emulator is an AWS account: moto, behind a proxy that adds instance refreshes and runs commands on a model cluster.
// Terraform and the AWS CLI are real. Docker only records its arguments, and make does nothing.
type emulator struct {
	t          *testing.T
	home, moto string
	env        []string
	before     string // the inventory of bystanders
	cluster    *model
	name       atomic.Value // of the run, once its client has started

	mu      sync.Mutex
	hooks   map[string]http.HandlerFunc // by action; a hook that writes nothing lets the request pass
	calls   map[string]int
	printed string // by the last command
}

func newEmulator(t *testing.T) *emulator {
	needIsolation(t)
	t.Parallel()
	e := &emulator{t: t, home: t.TempDir(), cluster: newModel(t),
		hooks: map[string]http.HandlerFunc{}, calls: map[string]int{}}
	e.env = []string{"HOME=" + e.home, "PATH=" + e.home + ":" + os.Getenv("PATH"), "GOPROXY=off", "GOGC=400",
		"AWS_ACCESS_KEY_ID=none", "AWS_SECRET_ACCESS_KEY=none", "AWS_REGION=eu-central-1",
		"AWS_EC2_METADATA_DISABLED=true", "MOTO_IAM_LOAD_MANAGED_POLICIES=true",
		"TF_WORKSPACE=production", "TF_CLI_ARGS_destroy=-target=aws_vpc.other"} // the command must ignore these
	for _, name := range []string{"GOCACHE", "GOMODCACHE", "GOFLAGS"} {
		e.env = append(e.env, name+"="+mustRun(t, nil, "go", "env", name))
	}
	// Loading moto's own catalog is slow. This is the image that its parameter for Amazon Linux 2023 names.
	e.write("amis.json", `[{"ami_id":"ami-0c42fad2ea005202d","name":"al2023","public":true,"architecture":"x86_64",
		"root_device_type":"ebs","root_device_name":"/dev/xvda"}]`)
	e.env = append(e.env, "MOTO_AMIS_PATH="+filepath.Join(e.home, "amis.json"))
	moto := e.start("", "moto_server", "--host", "127.0.0.1", "--port", "0")
	t.Cleanup(func() { _ = moto.Wait() }) // the test's context has killed it
	e.moto = strings.TrimSpace(awaitText(t, moto.log, `http://127\.0\.0\.1:\d+\s`))
	proxy := httptest.NewServer(e)
	t.Cleanup(proxy.Close)
	e.env = append(e.env, "AWS_ENDPOINT_URL="+proxy.URL)

	aws, err := exec.LookPath("aws")
	check(t, err)
	// Older versions of the CLI ignore the variable.
	e.write("aws", "#!/bin/sh\nexec '"+aws+"' --endpoint-url \"$AWS_ENDPOINT_URL\" \"$@\"\n")
	e.write("docker", "#!/bin/sh\necho \"$*\" >>\"$HOME/docker.log\"\n")
	e.write("make", "#!/bin/sh\n")
	e.write(".terraformrc",
		fmt.Sprintf("provider_installation {\nfilesystem_mirror {\npath = %q\n}\n}\n", os.Getenv("TF_PLUGIN_DIR")))
	mustRun(t, nil, "go", "build", "-o", filepath.Join(e.home, "prove"), ".")
	e.account("bystanders", newRunName())
	e.before = e.account("inventory")
	if t.Failed() {
		t.FailNow()
	}
	return e
}

func (e *emulator) write(name, text string) {
	check(e.t, os.WriteFile(filepath.Join(e.home, name), []byte(text), 0o700))
}

func (e *emulator) account(args ...string) string {
	return mustRun(e.t, e.env, "python3", append([]string{"testdata/account.py", e.moto}, args...)...)
}

// on sets the hook of an API action, or removes it.
func (e *emulator) on(action string, hook http.HandlerFunc) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.hooks[action] = hook
}

func (e *emulator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	form, _ := url.ParseQuery(string(body)) // other protocols name the action in a header
	action := form.Get("Action") + strings.TrimPrefix(path.Ext(r.Header.Get("X-Amz-Target")), ".")
	e.mu.Lock()
	hook := e.hooks[action]
	e.calls[action]++
	call := e.calls[action]
	e.mu.Unlock()
	if hook != nil {
		answer := httptest.NewRecorder()
		hook(answer, r)
		if answer.Body.Len() > 0 {
			http.Error(w, answer.Body.String(), answer.Code)
			return
		}
	}
	if e.witness(w, action, form, body) {
		return
	}
	switch action {
	case "SendCommand", "GetCommandInvocation":
		e.systemsManager(w, action, call, body)
	case "StartInstanceRefresh":
		for _, count := range []string{"0", "3"} {
			mustRun(e.t, e.env, filepath.Join(e.home, "aws"), "autoscaling", "set-desired-capacity",
				"--region", "eu-central-1", "--auto-scaling-group-name", form.Get("AutoScalingGroupName"),
				"--desired-capacity", count)
		}
		answerXML(w, action, "<InstanceRefreshId>1</InstanceRefreshId>")
	case "DescribeInstanceRefreshes":
		status := []string{"InProgress", "Successful"}[min(call, 2)-1]
		answerXML(w, action, "<InstanceRefreshes><member><Status>"+status+"</Status></member></InstanceRefreshes>")
	case "DeleteAutoScalingGroup":
		e.account("tag-volumes", form.Get("AutoScalingGroupName"))
		fallthrough
	default:
		target := &url.URL{Scheme: "http", Host: strings.TrimPrefix(e.moto, "http://")}
		httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
	}
}

// witness answers the proof's questions about logs and alarms from the model, and reports whether this was one.
func (e *emulator) witness(w http.ResponseWriter, action string, form url.Values, body []byte) bool {
	var request struct{ FilterPattern, StateValue string }
	isJSON := json.Unmarshal(body, &request) == nil
	var alarms []map[string]string
	add := func(summary string, names ...string) {
		for _, name := range names {
			name = e.name.Load().(string) + "-kai-" + name
			alarms = append(alarms, map[string]string{"AlarmName": name, "HistorySummary": summary})
		}
	}
	answer := func(list string) { // later versions of the CLI speak JSON with CloudWatch
		if isJSON {
			_ = json.NewEncoder(w).Encode(map[string]any{list: append([]map[string]string{}, alarms...)})
			return
		}
		xml := ""
		for _, a := range alarms {
			xml += "<member><AlarmName>" + a["AlarmName"] + "</AlarmName><HistorySummary>" + a["HistorySummary"] +
				"</HistorySummary></member>"
		}
		answerXML(w, action, "<"+list+">"+xml+"</"+list+">")
	}
	switch {
	case action == "FilterLogEvents" && request.FilterPattern != "":
		events := []map[string]string{}
		if has, _ := e.cluster.hasLogged(e.t.Context(), "", strings.Trim(request.FilterPattern, `"`)); has {
			events = append(events, map[string]string{"message": `{"msg":` + request.FilterPattern + "}"})
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"events": events})
	case action == "DescribeAlarms" && (form.Has("StateValue") || request.StateValue != ""):
		names, _ := e.cluster.firing(e.t.Context())
		add("", names...)
		answer("MetricAlarms")
	case action == "DescribeAlarmHistory":
		names, _ := e.cluster.raised(e.t.Context(), time.Time{})
		add("Alarm updated from OK to ALARM", names...)
		add("Alarm updated from INSUFFICIENT_DATA to OK", "cpu")
		answer("AlarmHistoryItems")
	default:
		return false
	}
	return true
}

func answerXML(w io.Writer, action, result string) {
	_, _ = fmt.Fprintf(w, "<%[1]sResponse><%[1]sResult>%s</%[1]sResult></%[1]sResponse>", action, result)
}

// systemsManager begins with the delays that AWS documents, and then runs each command at once.
func (e *emulator) systemsManager(w http.ResponseWriter, action string, call int, body []byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case action == "SendCommand" && call == 1:
		http.Error(w, `{"__type":"InvalidInstanceId"}`, http.StatusBadRequest)
	case action == "SendCommand":
		var request struct{ Parameters struct{ Commands [1]string } }
		if err := json.Unmarshal(body, &request); err != nil {
			e.t.Error(err)
		}
		switch script := request.Parameters.Commands[0]; {
		case strings.Contains(script, "systemd-run"):
			e.name.Store(regexp.MustCompile(`kai-prove-\w+`).FindString(script))
			e.account("use", e.name.Load().(string))
			go e.cluster.book.keepWriting(e.t.Context())
		case strings.HasPrefix(script, "curl"):
			e.printed, _ = e.cluster.ledger(e.t.Context(), path.Base(script))
		default:
			e.printed, _ = e.cluster.shell(e.t.Context(), "", script)
		}
		_, _ = fmt.Fprintf(w, `{"Command":{"CommandId":"%036d"}}`, call)
	case call == 1:
		http.Error(w, `{"__type":"InvocationDoesNotExist"}`, http.StatusBadRequest)
	case call == 2:
		_, _ = io.WriteString(w, `{"Status":"InProgress"}`)
	default:
		_ = json.NewEncoder(w).Encode(map[string]string{"Status": "Success", "StandardOutputContent": e.printed})
	}
}
