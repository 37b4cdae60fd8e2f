package sharespec

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// RulesMax bounds the rules of a share, and ruleBytesMax the text of one.
const (
	RulesMax     = 64
	ruleBytesMax = 100
)

// Rule is the parsed form of an element of client.ShareSpec.Rules.
type Rule struct {
	Network netip.Prefix
	Access
}

// Access says how an NFS client may use a share. The zero value is that of a client without a rule.
type Access struct {
	ReadOnly bool
	AnyPort  bool // the client may connect from a port that is not reserved for root
	OneUser  bool // all its users act as UID and GID
	UID, GID uint32
}

// ParseNetwork parses a network, or a single address.
func ParseNetwork(text string) (netip.Prefix, error) {
	if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" {
		return netip.PrefixFrom(address, address.BitLen()), nil
	}
	network, err := netip.ParsePrefix(text)
	if err != nil {
		return network, errors.New("want an IP address or a network, such as 10.0.0.17 or 10.0.0.0/24")
	}
	return network, nil
}

// ParseAccess parses a text such as "ro+any-port+user=1000:100". It demands ro or rw, because a rule that was only meant to
// add an option would otherwise make a part of a read-only network writable.
func ParseAccess(text string) (a Access, err error) {
	words := strings.Split(text, "+")
	if words[0] != "ro" && words[0] != "rw" {
		return a, errors.New("want NETWORK=ro or NETWORK=rw, and then any of +any-port and +user=UID:GID")
	}
	a.ReadOnly = words[0] == "ro"
	for _, word := range words[1:] {
		switch ids, isUser := strings.CutPrefix(word, "user="); {
		case word == "any-port" && !a.AnyPort:
			a.AnyPort = true
		case isUser && !a.OneUser:
			a.OneUser = true
			if a.UID, a.GID, err = parseUser(ids); err != nil {
				return a, err
			}
		default:
			return a, fmt.Errorf("%q is unknown or repeated; want any-port or user=UID:GID", word)
		}
	}
	return a, nil
}

func parseUser(text string) (uid, gid uint32, err error) {
	user, group, _ := strings.Cut(text, ":")
	u, badUser := strconv.ParseUint(user, 10, 32)
	g, badGroup := strconv.ParseUint(group, 10, 32)
	if badUser != nil || badGroup != nil || max(u, g) == math.MaxUint32 { // Linux has no such id
		return 0, 0, errors.New("want the numbers of a user and a group, as in user=1000:100")
	}
	return uint32(u), uint32(g), nil
}

// String is the inverse of ParseAccess.
func (a Access) String() string {
	text := "rw"
	if a.ReadOnly {
		text = "ro"
	}
	if a.AnyPort {
		text += "+any-port"
	}
	if a.OneUser {
		text += fmt.Sprintf("+user=%d:%d", a.UID, a.GID)
	}
	return text
}

func parseRule(text string, allow []netip.Prefix) (r Rule, err error) {
	network, access, _ := strings.Cut(text, "=")
	r.Network, err = ParseNetwork(network)
	switch {
	case err != nil:
	case len(text) > ruleBytesMax:
		err = fmt.Errorf("it has more than %d characters", ruleBytesMax)
	case r.Network != r.Network.Masked():
		err = fmt.Errorf("write %s for the network, or %s for the one client", r.Network.Masked(), r.Network.Addr())
	case !slices.ContainsFunc(allow, r.Network.Overlaps):
		err = errors.New("the share allows no such client; change --allow and --rule together")
	default:
		r.Access, err = ParseAccess(access)
	}
	return r, err
}

// RulesOf parses and checks the rules of a share.
func RulesOf(s *client.ShareSpec) (rules []Rule, err error) {
	if len(s.Rules) > RulesMax {
		return nil, fmt.Errorf("a share can have at most %d rules, and not %d", RulesMax, len(s.Rules))
	}
	for _, text := range s.Rules {
		r, err := parseRule(text, s.Allow)
		if err != nil {
			return nil, fmt.Errorf("--rule %.100q: %w", text, err)
		}
		if slices.ContainsFunc(rules, func(other Rule) bool { return other.Network == r.Network }) {
			return nil, fmt.Errorf("network %s has two rules; join their options with +", r.Network)
		}
		rules = append(rules, r)
	}
	return rules, nil
}

// AccessOf returns what the rule with the smallest network around a client says.
func AccessOf(rules []Rule, address netip.Addr) Access {
	var best Rule // its network has -1 bits
	for _, r := range rules {
		if r.Network.Contains(address) && r.Network.Bits() > best.Network.Bits() {
			best = r
		}
	}
	return best.Access
}

// checkRules refuses a share with a port, because its nfsd sees only the relay's address, and its gateways know no users.
func checkRules(s *client.ShareSpec) error {
	if (len(s.Rules) > 0 || s.LookUpGroups) && (s.Kind != client.ShareNFS || s.Port != 0) {
		return errors.New("--rule and --look-up-groups are only for an NFS share with an address")
	}
	_, err := RulesOf(s)
	return err
}
