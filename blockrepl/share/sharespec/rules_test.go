package sharespec_test

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

func TestDoubtfulRuleIsRefused(t *testing.T) {
	for rules, want := range map[string]string{
		"10.0.0.17":                      "want NETWORK=ro",
		"10.0.0.17=any-port":             "want NETWORK=ro",
		"10.0.0.17=ro+rw":                "unknown or repeated",
		"10.0.0.17=rw+user=1:1+user=2:2": "unknown or repeated",
		"10.0.0.17=rw+user=www":          "want the numbers",
		"10.0.0.17=rw+user=4294967295:1": "want the numbers",
		"host1=ro":                       "want an IP address",
		"10.0.0.17/24=ro":                "write 10.0.0.0/24",
		"10.0.1.17=ro":                   "allows no such client",
		"10.0.0.17=ro 10.0.0.17/32=rw":   "has two rules",
	} {
		spec := plainShare().ShareSpec
		spec.Rules = strings.Fields(rules)
		if err := sharespec.Check(&spec); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", rules, err, want)
		}
	}
	relayed := client.ShareSpec{Kind: client.ShareNFS, Port: client.AnySharePort, Allow: plainShare().Allow, Rules: []string{"10.0.0.17=ro"}}
	if sharespec.Check(&relayed) == nil {
		t.Error("a share with a port accepts a rule that its gateway could not apply")
	}
}
