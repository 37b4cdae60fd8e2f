package config

import (
	"net/netip"
	"slices"
)

// ShowsMetricsTo reports whether the key metrics_from admits a host.
func (c *Config) ShowsMetricsTo(host netip.Addr) bool {
	return slices.ContainsFunc(c.MetricsFrom, func(text string) bool {
		return parseNetwork(text).Contains(host.Unmap().WithZone(""))
	})
}

func (c *Config) checkMetricsFrom(p *problems) {
	for _, text := range c.MetricsFrom {
		if !parseNetwork(text).IsValid() {
			p.addf("metrics_from %q: want an IP address, or a network such as 10.0.0.0/24", text)
		}
	}
}

// parseNetwork parses a network or a single address. For any other text, the result is invalid and contains nothing.
func parseNetwork(text string) netip.Prefix {
	if host, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(host.Unmap(), host.Unmap().BitLen())
	}
	network, _ := netip.ParsePrefix(text)
	return network
}
