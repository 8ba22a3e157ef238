package config

import (
	"fmt"
	"net/netip"
	"strings"
)

// Ranges is a list of IP address ranges.
type Ranges struct{ prefixes []netip.Prefix }

// Prefixes returns the ranges. IPv4 ranges are never in their IPv6-mapped form.
func (r Ranges) Prefixes() []netip.Prefix { return r.prefixes }

func (r Ranges) String() string {
	texts := make([]string, len(r.prefixes))
	for i, p := range r.prefixes {
		texts[i] = p.String()
	}
	return strings.Join(texts, ",")
}

// UnmarshalText accepts CIDR ranges and single addresses, separated by commas or white space.
func (r *Ranges) UnmarshalText(text []byte) error {
	r.prefixes = nil
	for field := range strings.FieldsSeq(strings.ReplaceAll(string(text), ",", " ")) {
		prefix, err := netip.ParsePrefix(field)
		if ip, ipErr := netip.ParseAddr(field); ipErr == nil {
			prefix, err = ip.Prefix(ip.BitLen())
		}
		if err != nil {
			return fmt.Errorf("has %q, which is neither an IP address nor a CIDR range", field)
		}
		if ip := prefix.Addr(); ip.Is4In6() && prefix.Bits() >= 96 {
			prefix = netip.PrefixFrom(ip.Unmap(), prefix.Bits()-96)
		}
		r.prefixes = append(r.prefixes, prefix.Masked())
	}
	return nil
}
