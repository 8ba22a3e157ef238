//go:build linux

package rig

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Metrics reads the node's metrics of a prefix without labels, in whole numbers.
func (n *Node) Metrics(prefix string) (map[string]int64, error) {
	res, err := http.Get("http://" + n.Admin() + "/metrics")
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	all := map[string]int64{}
	lines := bufio.NewScanner(res.Body)
	for lines.Scan() {
		name, rest, _ := strings.Cut(lines.Text(), " ")
		if v, err := strconv.ParseFloat(rest, 64); err == nil && strings.HasPrefix(name, prefix) {
			all[name] = int64(v)
		}
	}
	return all, lines.Err()
}

// Labelled reads a metric with labels, by these.
func (n *Node) Labelled(metric string) (map[string]float64, error) {
	res, err := http.Get("http://" + n.Admin() + "/metrics")
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET /metrics: %s", res.Status)
	}
	all := map[string]float64{}
	lines := bufio.NewScanner(res.Body)
	for lines.Scan() {
		name, rest, _ := strings.Cut(lines.Text(), "} ")
		if labels, ok := strings.CutPrefix(name, metric+"{"); ok {
			if all[labels], err = strconv.ParseFloat(rest, 64); err != nil {
				return nil, err
			}
		}
	}
	return all, lines.Err()
}

// Metric reads one of them.
func (n *Node) Metric(name string) (int64, error) {
	all, err := n.Metrics(name)
	value, ok := all[name]
	if err == nil && !ok {
		err = fmt.Errorf("node %s has no metric %s", n.Name, name)
	}
	return value, err
}

// Status is what a node says of itself and its cluster.
type Status struct {
	NodeID  string `json:"node_id"`
	Cluster struct {
		ID         string `json:"id"`
		Generation uint32 `json:"generation"`
	} `json:"cluster"`
	Nodes  []Share `json:"nodes"`
	Moving int     `json:"moving"`
}

// Share is what a node says of another.
type Share struct {
	ID         string `json:"id"`
	Slot       int    `json:"slot"`
	Alive      bool   `json:"alive"`
	AdminAddr  string `json:"admin_addr"`
	Zone       string `json:"zone"`
	Boot       uint64 `json:"boot"`
	Partitions int    `json:"partitions"`
}

// Status asks the node, which may hang or be gone.
func (n *Node) Status() (s Status, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Admin()+"/api/status", nil)
	if err != nil {
		return s, err
	}
	n.authorize(req)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return s, err
	}
	defer func() { _ = res.Body.Close() }()
	return s, json.NewDecoder(res.Body).Decode(&s)
}

// Own is what a node says of itself.
func (n *Node) Own() (Share, error) {
	s, err := n.Status()
	for _, o := range s.Nodes {
		if o.ID == s.NodeID {
			return o, err
		}
	}
	return Share{}, fmt.Errorf("node %s is not among its nodes: %w", n.Name, err)
}

// Live are the nodes that run.
func (c *Cluster) Live() (live []*Node) {
	for _, n := range c.Nodes {
		if _, ok := n.Running(); ok {
			live = append(live, n)
		}
	}
	return live
}

// Balanced reports why the partitions are not spread over exactly the nodes that run, or why not all
// nodes that run say so.
func (c *Cluster) Balanced(replicas int) error {
	live := c.Live()
	for _, n := range live {
		s, err := n.Status()
		if err != nil {
			return err
		}
		if s.Moving > 0 {
			return fmt.Errorf("node %s: %d partitions move", n.Name, s.Moving)
		}
		alive := 0
		most, held := int(1.05*float64(replicas)/float64(len(live)))+1, 0
		for _, o := range s.Nodes {
			switch {
			case o.Alive && o.Slot < 0:
				return fmt.Errorf("node %s does not know the slot of %s yet", n.Name, o.AdminAddr)
			case !o.Alive && o.Partitions > 0:
				return fmt.Errorf("node %s: the dead %s holds %d partitions", n.Name, o.AdminAddr, o.Partitions)
			case o.Partitions > most:
				return fmt.Errorf("node %s: %s holds %d partitions of %d, at most %d wanted", n.Name, o.AdminAddr,
					o.Partitions, replicas, most)
			}
			held += o.Partitions
			if o.Alive {
				alive++
			}
		}
		if alive != len(live) {
			return fmt.Errorf("node %s: %d nodes are alive, %d run", n.Name, alive, len(live))
		}
		if held != replicas {
			return fmt.Errorf("node %s: %d replicas, %d wanted", n.Name, held, replicas)
		}
	}
	return nil
}
