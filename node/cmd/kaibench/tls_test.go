package main

import "testing"

func TestTLSSystemNames(t *testing.T) {
	for name, want := range map[string]bool{
		"memcached-tls": true, "kai-1-always-tls": true, "kai-3-interval-peertls": true,
		"memcached-peertls": false, "etcd-3-tls": false, "kai-3-always-earlier-tls": false,
		"kai-3-always-tls-backup": false, "kai-3-always-nearest-earlier": true, "kai-3-always-backup": true,
	} {
		if known(name) != want {
			t.Errorf("%s: known is %t", name, !want)
		}
	}
}

func TestTLSShares(t *testing.T) {
	var r report
	for system, ops := range map[string]float64{
		"memcached": 100, "memcached-tls": 75, "kai-1-always": 80, "kai-1-always-tls": 40,
		"kai-3-always": 32, "kai-3-always-peertls": 30,
	} {
		r.Cells = append(r.Cells, Cell{System: system, Depth: 1, Result: Result{OpsPerSecond: ops}})
	}
	r.sum()
	want := map[string]Check{
		"memcached-tls":        {Got: 0.75, Passed: true},
		"kai-1-always-tls":     {Got: 0.5, Limit: 0.75},
		"kai-3-always-peertls": {Got: 0.9375, Limit: 0.9, Passed: true},
	}
	for _, c := range r.Checks {
		if (Check{Got: c.Got, Limit: c.Limit, Passed: c.Passed}) != want[c.System] {
			t.Error(c)
		}
	}
	if len(r.Checks) != len(want) {
		t.Errorf("checks: %v", r.Checks)
	}
}
