package address

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

const (
	// rulePriorityMax is the last priority before the main table.
	rulePriorityMax = 32765
	// ruleProtocol passes the rules off as the kernel's. systemd-networkd deletes all others that it has not made, whenever it
	// configures an interface.
	ruleProtocol = unix.RTPROT_KERNEL
)

// forwardingRule drops the clients' packets while the host does not have the address. A host that forwards, as every
// host with containers does, would answer them with ICMP errors. The rule stays
// during the lease too, because the kernel may end the lease while this process hangs.
func (p Place) forwardingRule() *netlink.Rule {
	rule := blackhole()
	rule.IifName = p.Link
	rule.Dst = ipNet(single(p.Address.Addr()))
	return rule
}

// sendingRule drops the packets of the share's connections, because IPv6 keeps sending from an address that is gone.
func (p Place) sendingRule() *netlink.Rule {
	rule := blackhole()
	rule.IifName = "lo" // selects the packets that this host sends
	rule.Src = ipNet(single(p.Address.Addr()))
	return rule
}

// barrierRule drops only what the share's server sends, so that probes go on. Remove it first, because a request to remove
// sendingRule matches it too.
func (p Place) barrierRule() *netlink.Rule {
	rule := p.sendingRule()
	rule.Sport = netlink.NewRulePortRange(p.Port, p.Port)
	return rule
}

func blackhole() *netlink.Rule {
	rule := netlink.NewRule()
	rule.Type = unix.FR_ACT_BLACKHOLE
	rule.Protocol = ruleProtocol
	return rule
}

// addRule adds a rule, unless it exists with any priority.
func addRule(rule *netlink.Rule) error {
	rules, err := netlink.RuleList(nl.GetIPFamily(cmp.Or(rule.Src, rule.Dst).IP))
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("list the routing rules: %w", err)
	}
	if slices.ContainsFunc(rules, func(r netlink.Rule) bool {
		return r.Protocol == ruleProtocol && r.IifName == rule.IifName && (r.Sport == nil) == (rule.Sport == nil) &&
			r.Src.String() == rule.Src.String() && r.Dst.String() == rule.Dst.String()
	}) {
		return nil
	}
	rule.Priority = priorityAmong(rules)
	if err := netlink.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add a routing rule: %w", err)
	}
	return nil
}

// priorityAmong returns a priority after the rules that find the host's own addresses, and before the others, which would
// route the packets that must be dropped. It is as late as that allows, because the kernel numbers a rule without a priority
// by counting down from the first one.
func priorityAmong(rules []netlink.Rule) int {
	earliest, latest := 0, rulePriorityMax
	for _, rule := range rules {
		isOfVRFs := rule.Table == unix.RT_TABLE_UNSPEC && rule.Protocol == unix.RTPROT_KERNEL && rule.IifName == ""
		switch {
		case rule.Table == unix.RT_TABLE_LOCAL || isOfVRFs:
			earliest, latest = rule.Priority, rulePriorityMax
		case rule.Table != unix.RT_TABLE_UNSPEC || rule.Goto > 0:
			latest = min(latest, rule.Priority-1)
		}
	}
	return max(earliest, latest) // among rules with one priority, the newest comes last
}

// removeRule removes a rule with any priority.
func removeRule(rule *netlink.Rule) error {
	if err := netlink.RuleDel(rule); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("remove a routing rule: %w", err)
	}
	return nil
}
