package discovery

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// serveAt points an endpoint variable at a server on loopback that answers every request with 200.
func serveAt(t *testing.T, variable string, answer func(url.Values) string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := r.ParseForm(); err != nil {
			t.Error(err)
		}
		_, _ = fmt.Fprint(w, answer(r.Form))
	}))
	t.Cleanup(server.Close)
	t.Setenv(variable, server.URL)
}

// outcome returns "gone" for an empty answer, "listed" for any other, or the error.
func outcome(t *testing.T, parse func(string) (Finder, error), spec string) string {
	t.Helper()
	f, err := parse(spec)
	if err != nil {
		t.Fatal(err)
	}
	switch all, err := f.Peers(t.Context()); {
	case err != nil:
		return err.Error()
	case len(all) == 0:
		return "gone"
	}
	return "listed"
}

func gcePage(status, ip string) string {
	return fmt.Sprintf(`{"items":{"zones/a":{"instances":[{"id":"7","status":%q,"zone":"zones/a",
		"networkInterfaces":[{"networkIP":%q}]}]}}}`, status, ip)
}

func TestGCEStates(t *testing.T) {
	newFakeGCE(t)
	for status, want := range map[string]struct{ machine, seed string }{
		"PROVISIONING": {"listed", "listed"}, "STAGING": {"listed", "listed"}, "RUNNING": {"listed", "listed"},
		"PENDING_STOP": {"listed", "gone"}, "STOPPING": {"listed", "gone"}, "REPAIRING": {"listed", "gone"},
		"SUSPENDING": {"listed", "gone"}, "SUSPENDED": {"listed", "gone"},
		"NOT_INVENTED_YET": {"listed", "gone"}, "": {"listed", "gone"},
		"PENDING": {"gone", "gone"}, "DEPROVISIONING": {"gone", "gone"},
		"STOPPED": {"gone", "gone"}, "TERMINATED": {"gone", "gone"},
	} {
		page := gcePage(status, "10.0.0.7")
		serveAt(t, "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE", func(url.Values) string { return page })
		if got := outcome(t, Machines, "gce:label=a=b"); got != want.machine {
			t.Errorf("%q: the machine is %s, want %s", status, got, want.machine)
		}
		if got := outcome(t, Parse, "gce:label=a=b"); got != want.seed {
			t.Errorf("%q: the seed is %s, want %s", status, got, want.seed)
		}
	}
}

func TestGCEDoubtIsAnError(t *testing.T) {
	newFakeGCE(t)
	whole := gcePage("RUNNING", "10.0.0.7")
	for _, c := range []struct{ page, want string }{
		{`{"items":{"zones/d":{"warning":{"code":"UNREACHABLE"}}}}`, "zones/d (UNREACHABLE)"},
		{`{"items":{"zones/d":{"warning":{"code":"NOT_INVENTED_YET"}}}}`, "zones/d (NOT_INVENTED_YET)"},
		{`{"items":{},"warning":{"code":"PARTIAL_SUCCESS"}}`, "PARTIAL_SUCCESS"},
		{`{"items":{},"unreachables":["zones/d"]}`, "zones/d"},
		{gcePage("STOPPING", ""), "instance 7"},
		{whole[:len(whole)-1], "unexpected end"},
		{``, "unexpected end"},
		{`{}`, "not a list of instances"},
		{`{"items":{"zones/d":{"warning":{"code":"NO_RESULTS_ON_PAGE"}}}}`, "gone"},
		{`{"kind":"compute#instanceAggregatedList"}`, "gone"},
	} {
		for _, position := range []string{"", "2"} { // the page token at which the doubtful page comes
			serveAt(t, "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE", func(form url.Values) string {
				if form.Get("pageToken") != position {
					return `{"items":{},"nextPageToken":"2"}`
				}
				return c.page
			})
			if got := outcome(t, Machines, "gce:label=a=b"); !strings.Contains(got, c.want) {
				t.Errorf("page %q, %s: got %q, want %q", position, c.page, got, c.want)
			}
		}
	}
}

func ec2Page(state, fields string) string {
	return "<DescribeInstancesResponse xmlns='http://ec2.amazonaws.com/doc/2016-11-15/'><reservationSet><item>" +
		"<instancesSet><item><instanceId>i-7</instanceId><instanceState><name>" + state + "</name></instanceState>" +
		fields + "</item></instancesSet></item></reservationSet></DescribeInstancesResponse>"
}

func TestEC2States(t *testing.T) {
	inAWS(t)
	const address = "<privateIpAddress>10.0.0.7</privateIpAddress>"
	const hibernates = "<hibernationOptions><configured>true</configured></hibernationOptions>"
	for _, c := range []struct{ state, fields, machine, seed string }{
		{"pending", address, "listed", "listed"},
		{"running", address, "listed", "listed"},
		{"stopping", address, "listed", "gone"},
		{"shutting-down", address, "listed", "gone"},
		{"shutting-down", "", "instance i-7", "gone"},
		{"not-invented-yet", address, "listed", "gone"},
		{"stopped", address + hibernates, "listed", "gone"},
		{"stopped", address, "gone", "gone"},
		{"terminated", hibernates, "gone", "gone"},
	} {
		serveAt(t, "AWS_ENDPOINT_URL_EC2", func(form url.Values) string {
			states := []string{form.Get("Filter.2.Value.1"), form.Get("Filter.2.Value.2")}
			if form.Has("Filter.2.Name") && !slices.Contains(states, c.state) {
				return "<DescribeInstancesResponse/>"
			}
			return ec2Page(c.state, c.fields)
		})
		if got := outcome(t, Machines, "aws:asg=kai"); !strings.Contains(got, c.machine) {
			t.Errorf("%+v: the machine is %s", c, got)
		}
		if got := outcome(t, Parse, "aws:asg=kai"); got != c.seed {
			t.Errorf("%+v: the seed is %s", c, got)
		}
	}
}

func TestEC2DoubtIsAnError(t *testing.T) {
	inAWS(t)
	whole := ec2Page("terminated", "")
	for page, want := range map[string]string{
		"": "EOF", whole[:len(whole)-1]: "EOF", "<html>Try again later</html>": "DescribeInstancesResponse",
	} {
		serveAt(t, "AWS_ENDPOINT_URL_EC2", func(form url.Values) string {
			if !form.Has("NextToken") {
				return "<DescribeInstancesResponse><nextToken>2</nextToken></DescribeInstancesResponse>"
			}
			return page
		})
		if got := outcome(t, Machines, "aws:asg=kai"); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", page, got, want)
		}
	}
}
