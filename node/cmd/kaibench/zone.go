package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"kai/node/internal/test/cgroup"
)

// zone is where "kaibench zones" and "kaibench sessions" run one node of each system, and a third of the clients.
type zone struct {
	namespace string // the path of its network namespace
	ip        string
	volume    string // a mounted directory
	throttle  cgroup.Group
}

// zoneMark separates a target's address from the namespace in which it is dialed. Such a target is not a valid address,
// so it cannot be dialed on the machine's own network by mistake.
const zoneMark = "@"

// from returns the target by which a client in zone n reaches addr.
func (s *system) from(n int, addr string) string {
	if s.zones == nil {
		return addr
	}
	return addr + zoneMark + s.zones[n].namespace
}

// addressOf returns a target without its namespace.
func addressOf(target string) string {
	addr, _, _ := strings.Cut(target, zoneMark)
	return addr
}

// zoneAddresses returns n addresses with consecutive ports, of which each zone in turn has an equal share.
func (s *system) zoneAddresses(n int) (addrs []string) {
	for i := range n {
		addrs = append(addrs, fmt.Sprint(s.zones[i*len(s.zones)/n].ip, ":", s.zonePort+i))
	}
	return addrs
}

// dataDir returns the data directory of node n, which has that name.
func (s *system) dataDir(n int, name string) string {
	if s.zones == nil {
		return filepath.Join(s.dir, name)
	}
	return filepath.Join(s.zones[n].volume, name)
}

// deployedEnv returns the settings of a session store that the Terraform modules deploy, except for the zone and the
// cluster secret. It creates a directory as the bucket.
func (s *system) deployedEnv() ([]string, error) {
	bucket := filepath.Join(s.dir, "bucket")
	return []string{
		"KAI_EXPIRATION=true", "KAI_BACKUP_URL=file://" + bucket, "KAI_BACKUP_CONTINUOUS=5s", "KAI_HIBERNATE=true",
		"KAI_MEMORY_LIMIT=1GiB", // by default, each node would claim most of the shared machine
	}, os.Mkdir(bucket, 0o700)
}
