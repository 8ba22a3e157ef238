package config

import (
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// localBridge matches the default names of the bridges of Docker, Podman, CNI, LXC and libvirt.
var localBridge = regexp.MustCompile(
	`^((docker|podman|cni|cni-podman|lxcbr|lxdbr|virbr)\d+|docker_gwbridge|br-[0-9a-f]{12})$`)

// network is what a machine knows about which of its addresses other machines can reach.
type network struct {
	bridged []netip.Addr // of local bridges
	routed  []netip.Addr // the IPv4 addresses of the default route's interface
}

// choose returns the address to advertise. private is in order of preference, and not empty.
func (n network) choose(private []netip.Addr) netip.Addr {
	for _, ip := range slices.Concat(private, n.routed) {
		if !slices.Contains(n.bridged, ip) {
			return ip
		}
	}
	return private[0]
}

// readNetwork omits what it cannot read. Only Linux has the table of routes.
func readNetwork() (n network) {
	table, _ := os.ReadFile("/proc/net/route")
	routed := defaultInterface(string(table))
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if i.Name == routed {
			n.routed = slices.DeleteFunc(addrsOf(i), func(ip netip.Addr) bool { return !ip.Is4() || !ip.IsGlobalUnicast() })
		} else if localBridge.MatchString(i.Name) {
			n.bridged = append(n.bridged, addrsOf(i)...)
		}
	}
	return n
}

// defaultInterface returns the interface of the default route with the lowest metric in the text of /proc/net/route.
func defaultInterface(table string) (name string) {
	const interfaceColumn, metricColumn, maskColumn = 0, 6, 7
	var lowest uint64
	for line := range strings.Lines(table) {
		columns := strings.Fields(line)
		if len(columns) <= maskColumn || columns[maskColumn] != "00000000" {
			continue
		}
		if metric, err := strconv.ParseUint(columns[metricColumn], 10, 32); err == nil && (name == "" || metric < lowest) {
			name, lowest = columns[interfaceColumn], metric
		}
	}
	return name
}
