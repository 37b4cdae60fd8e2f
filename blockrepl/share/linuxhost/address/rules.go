package address

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// rulePriority is the last one before the main table. The table of local addresses comes earlier, also on hosts that
	// have moved it for a VRF.
	rulePriority = 32765
	// ruleProtocol marks the rules as ours, so that no other program's rule is removed. No routing daemon uses this number.
	ruleProtocol = 109
)

// forwardingRule drops the clients' packets while the host does not have the address. A host that forwards, as every
// host with containers does, would answer them with ICMP errors. The rule belongs in the host's namespace, and stays there
// during the lease too, because the kernel may end the lease while this process hangs.
func (p Place) forwardingRule() *netlink.Rule {
	rule := blackhole()
	rule.IifName = p.NetworkLink
	rule.Dst = ipNet(single(p.Address.Addr()))
	return rule
}

// sendingRule drops the packets of the share's connections, because IPv6 keeps sending from an address that is gone. The
// rule belongs in the server's namespace.
func (p Place) sendingRule() *netlink.Rule {
	rule := blackhole()
	rule.IifName = "lo" // selects the packets that this host sends
	rule.Src = ipNet(single(p.Address.Addr()))
	return rule
}

func blackhole() *netlink.Rule {
	rule := netlink.NewRule()
	rule.Type = unix.FR_ACT_BLACKHOLE
	rule.Priority = rulePriority
	rule.Protocol = ruleProtocol
	return rule
}

func addRule(rule *netlink.Rule) error {
	if err := netlink.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add a routing rule: %w", err)
	}
	return nil
}

func removeRule(rule *netlink.Rule) error {
	if err := netlink.RuleDel(rule); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("remove a routing rule: %w", err)
	}
	return nil
}
