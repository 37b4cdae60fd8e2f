package address

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// rule returns the command `ip rule` for the rig's family.
func (r *rig) rule() string { return "ip -" + strings.TrimPrefix(r.name, "IPv") + " -details rule" }

func TestKernelRulesPrecedeTheHostsOwnAndPassForTheKernels(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.shell("%s add from %s table 100 priority 50", r.rule(), r.share().Masked())
		before := r.shell("%s", r.rule())
		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, nil))
		r.connect("client", r.listen(""))
		r.check(f.Silence())
		if got := r.shell("%s", r.rule()); strings.Count(got, "\n49:") != 2 || strings.Count(got, "blackhole proto kernel") != 2 {
			r.Errorf("the rules are\n%s", got)
		}

		r.shell("%s add table 101 priority 20", r.rule())
		r.check(f.Silence()) // must not add its rule again, with another priority
		r.shell("%s delete priority 20", r.rule())
		r.check(f.Close())
		if got := r.shell("%s", r.rule()); got != before {
			r.Errorf("rules are left:\n%s", got)
		}
	})
}

func TestKernelProbeAsksARouterThatOnlyARuleLeadsTo(t *testing.T) {
	eachFamily(t, func(r *rig) {
		far := []netip.Addr{netip.MustParseAddr(r.far + "5")}
		r.shell("ip route add %s via %s table 100; %s add from %s table 100", far[0], r.ip(9), r.rule(), r.share().Masked())
		r.answers("the router answers for its client", &Prober{Networks: &r.networks}, nil, far, far...)
	})
}

func TestRulesNeverHideTheHostsOwnAddresses(t *testing.T) {
	const local = unix.RT_TABLE_LOCAL
	for want, rules := range map[int][]netlink.Rule{
		32765: {{Table: local}, {Priority: 32765, Protocol: ruleProtocol, IifName: "lo"}},
		32764: {{Table: local}, {Priority: 32765, Table: 100}},
		100:   {{Priority: 9, Table: 2004}, {Priority: 100, Table: local}, {Priority: 100, Table: 7}},
		1999:  {{Table: local}, {Priority: 5, Table: 7}, {Priority: 1000, Protocol: unix.RTPROT_KERNEL}, {Priority: 2000, Table: 8}},
	} {
		if got := priorityAmong(append(rules, netlink.Rule{Priority: 32766, Table: unix.RT_TABLE_MAIN})); got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}
