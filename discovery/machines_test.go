package discovery

import "testing"

func TestMachinesAsksOnlyTheCloud(t *testing.T) {
	if f, err := Machines("static:10.0.0.9 dns:kai:7"); f != nil || err != nil {
		t.Errorf("without a cloud: %v, %v", f, err)
	}
	a := inAWS(t)
	a.Launch("i-2", "10.0.0.2", "xx-test-1a")
	a.Terminate("i-2")
	f, err := Machines("static:10.0.0.9; aws:asg=kai")
	if err != nil {
		t.Fatal(err)
	}
	if all, err := f.Peers(t.Context()); err != nil || len(all) != 1 || all[0].Addr != "10.0.0.1:11213" {
		t.Errorf("%v, %v", all, err)
	}
	a.Deny("DescribeInstances")
	if _, err := f.Peers(t.Context()); err == nil {
		t.Error("a refusal looks like an empty group")
	}
}

func TestMachinesOfAManagedInstanceGroup(t *testing.T) {
	gce := newFakeGCE(t)
	f, err := Machines("static:10.0.0.9; gce:group=kai")
	if err != nil {
		t.Fatal(err)
	}
	// The project also has a terminated instance of the group, and a running one of another group.
	all, err := f.Peers(t.Context())
	if err != nil || len(all) != 2 || all[0].Addr != "10.0.0.1:11213" || all[1].Addr != "10.0.0.2:11213" {
		t.Errorf("%v, %v", all, err)
	}
	gce.partial = true
	if _, err := f.Peers(t.Context()); err == nil {
		t.Error("a zone that does not answer looks like an empty one")
	}
}
