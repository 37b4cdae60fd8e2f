package setup

import (
	"net/netip"
	"regexp"
	"testing"
)

func TestNewServerShowsItsMetricsToNoOtherHost(t *testing.T) {
	line := regexp.MustCompile(`(?m)^metrics_from.*`).FindString(configTemplate.Root.String())
	const head = "cluster = \"lab\"\nid = \"a\"\n"
	if cfg, err := ParseConfig(head + line); err != nil || cfg.ShowsMetricsTo(netip.MustParseAddr("192.0.2.7")) {
		t.Errorf("%q admits another host, or is invalid: %v", line, err)
	}
	if _, err := ParseConfig(head + `metrics_from = ["prometheus"]`); err == nil {
		t.Error("a host's name passes for an address")
	}
}
