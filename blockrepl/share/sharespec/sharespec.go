// Package sharespec checks what an operator says about a share. It is pure.
//
// A gateway runs as root, and writes a share's texts into configfs and into nfsd's list of exports. So each text that
// passes here is printable ASCII without spaces, and no name contains a slash or a character that a shell interprets.
// No error quotes a secret.
package sharespec

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// AllowMax and InitiatorsMax bound the lists of a share, so that the share fits into an entry of the directory.
	AllowMax      = 256
	InitiatorsMax = 64
	// nameBytesMax is the longest name that iSCSI and NVMe allow.
	nameBytesMax = 223
	// portMin keeps a share off the ports of the host's own services.
	portMin = 1024
	// authority begins the names of our targets, after "iqn." or "nqn.".
	authority = "2026-01.io.github.blockrepl"
	// discoveryNQN is the name that NVMe reserves for discovery.
	discoveryNQN = "nqn.2014-08.org.nvmexpress.discovery"
)

var (
	// Underscores are not allowed in an IQN, but Windows takes them over from the host's name.
	iscsiName = regexp.MustCompile(`^(iqn\.\d{4}-(0[1-9]|1[0-2])\.[a-z0-9][a-z0-9._:-]*|eui\.[0-9a-f]{16}|naa\.([0-9a-f]{16}){1,2})$`)
	nvmeName  = regexp.MustCompile(`^nqn\.\d{4}-(0[1-9]|1[0-2])\.[A-Za-z0-9][A-Za-z0-9._:-]*$`)
	serial    = regexp.MustCompile(`^[0-9a-f]{32}$`)
	reserved  = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("240.0.0.0/4")}
)

// Normalize returns the spec with its lists sorted and without duplicates, and with its defaults left out, so that two
// specs that mean the same are equal. It puts iSCSI names in lower case, as the kernel does at a login.
func Normalize(s client.ShareSpec) client.ShareSpec {
	s.Allow = slices.Compact(slices.SortedFunc(slices.Values(s.Allow), netip.Prefix.Compare))
	s.Rules = slices.Compact(slices.Sorted(slices.Values(s.Rules)))
	var initiators []string
	for _, name := range s.Initiators {
		initiators = append(initiators, NormalizeName(s.Kind, name))
	}
	slices.Sort(initiators)
	s.Initiators = slices.Compact(initiators)
	if s.BlockSize == 512 && s.Kind != client.ShareNFS {
		s.BlockSize = 0
	}
	return s
}

// NormalizeName is Normalize for the name of an initiator or a target.
func NormalizeName(kind client.ShareKind, name string) string {
	if kind == client.ShareISCSI {
		return strings.ToLower(name)
	}
	return name
}

// Check returns an error if a normalized spec is invalid. It accepts client.AnySharePort.
func Check(s *client.ShareSpec) error {
	switch s.Kind {
	case client.ShareNFS:
		return cmp.Or(checkPlace(s), checkNFS(s), checkRules(s), checkLease(s))
	case client.ShareISCSI, client.ShareNVMe:
		return cmp.Or(checkPlace(s), checkBlocks(s), checkRules(s), checkLease(s))
	}
	return cmp.Or(CheckUnsealed(s.Kind), fmt.Errorf("a share's kind is nfs, iscsi or nvme, and not %.20q", s.Kind))
}

func checkPlace(s *client.ShareSpec) error {
	switch hasAddress := s.Address != (netip.Prefix{}); {
	case hasAddress && s.Port != 0:
		return errors.New("a share has an address or a port, and not both")
	case s.Encrypted && s.Port == 0:
		return errors.New("only a share with a port can be encrypted")
	case hasAddress:
		return checkAddress(s.Address)
	case s.Port == 0:
		return errors.New("a share needs a free address on the clients' network, as in --address 10.0.0.200/24")
	case s.Kind != client.ShareNFS:
		return errors.New("only an NFS share can have a port in place of an address")
	case s.Port != client.AnySharePort && (s.Port < portMin || s.Port > 65535):
		return fmt.Errorf("port %d: want %d to 65535, or %d for any free port", s.Port, portMin, client.AnySharePort)
	}
	return nil
}

func checkAddress(p netip.Prefix) error {
	a := p.Addr()
	hostBits := a.BitLen() - p.Bits()
	why := ""
	switch {
	case !p.IsValid():
		why = "it is not valid"
	case a.Is4In6():
		why = "write an IPv4 address without ::ffff:"
	case a.IsLoopback():
		why = "other hosts cannot reach a loopback address"
	case a.IsMulticast():
		why = "it is a multicast address"
	case a.IsLinkLocalUnicast():
		why = "a link-local address cannot move between hosts"
	case !a.IsGlobalUnicast() || slices.ContainsFunc(reserved, func(r netip.Prefix) bool { return r.Contains(a) }):
		why = "no host can have this address"
	case p.Bits() == 0 || hostBits < 2:
		why = "after the slash, give the prefix length of the network, as the gateways' own addresses have it"
	case a == p.Masked().Addr():
		why = "it is the address of the network itself; choose a free address on that network"
	case a.Is4() && !p.Contains(a.Next()):
		why = "it is the network's broadcast address; choose a free address on that network"
	default:
		return nil
	}
	return fmt.Errorf("address %s: %s", p, why)
}

func checkNFS(s *client.ShareSpec) error {
	switch {
	case len(s.Initiators) > 0 && s.Port == 0:
		return errors.New("--initiator is for iSCSI and NVMe; name the clients of an NFS share with --allow")
	case s.BlockSize != 0:
		return errors.New("--block-size is for iSCSI and NVMe, and not for NFS")
	case s.FileSystem != "" && s.FileSystem != "ext4" && s.FileSystem != "xfs":
		return fmt.Errorf("file system %.20q: want ext4 or xfs", s.FileSystem)
	case len(s.Allow) > AllowMax:
		return fmt.Errorf("a share can allow at most %d networks, and not %d", AllowMax, len(s.Allow))
	case len(s.Allow) == 0 && s.Port == 0: // Kubernetes opens a share with a port to each node when a pod there needs it
		return fmt.Errorf("nobody may use the share; name its clients, as in --allow %s", s.Address.Masked())
	}
	for _, network := range s.Allow {
		a := network.Addr()
		switch {
		case !network.IsValid() || a.Is4In6() || a.IsMulticast():
			return fmt.Errorf("--allow %s: no client can have such an address", network)
		case network != network.Masked():
			return fmt.Errorf("--allow %s is ambiguous; write %s for the network, or %s for the one client", network, network.Masked(), a)
		case s.Port == 0 && a.Is4() != s.Address.Addr().Is4():
			return fmt.Errorf("--allow %s: these clients cannot reach %s, because only one of the two is IPv6", network, s.Address.Addr())
		}
	}
	return checkNodes(s.Initiators)
}

func checkBlocks(s *client.ShareSpec) error {
	switch {
	case len(s.Allow) > 0:
		return errors.New("--allow is for NFS; name the clients of an iSCSI or NVMe share with --initiator")
	case s.RootSquash || s.FileSystem != "":
		return errors.New("--root-squash and --file-system are for NFS, and not for iSCSI or NVMe")
	case s.BlockSize != 0 && s.BlockSize != 4096:
		return fmt.Errorf("block size %d: want 512 or 4096", s.BlockSize)
	case len(s.Initiators) > InitiatorsMax:
		return fmt.Errorf("a share can have at most %d initiators, and not %d", InitiatorsMax, len(s.Initiators))
	case len(s.Initiators) == 0:
		return fmt.Errorf("nobody may use the share; name each client with --initiator; %s", whereNamesAre(s.Kind))
	}
	for _, name := range s.Initiators {
		if err := checkName(s.Kind, name); err != nil {
			return fmt.Errorf("initiator %w; %s", err, whereNamesAre(s.Kind))
		}
	}
	return nil
}

func whereNamesAre(kind client.ShareKind) string {
	if kind == client.ShareISCSI {
		return "Linux has its name in /etc/iscsi/initiatorname.iscsi"
	}
	return "Linux has its name in /etc/nvme/hostnqn"
}

func checkName(kind client.ShareKind, name string) error {
	switch {
	case len(name) > nameBytesMax:
		return fmt.Errorf("%.40q…: a name has at most %d characters", name, nameBytesMax)
	case kind == client.ShareISCSI && !iscsiName.MatchString(name):
		return fmt.Errorf("%q: want a name such as iqn.2026-01.com.example:host1 or eui.02004567a425678d", name)
	case kind == client.ShareNVMe && (!nvmeName.MatchString(name) || name == discoveryNQN):
		return fmt.Errorf("%q: want a name such as nqn.2026-01.com.example:host1", name)
	}
	return nil
}

// CheckIdentity returns an error if a share of that kind cannot have the serial or the target. Either may be "".
func CheckIdentity(kind client.ShareKind, serialText, target string) error {
	switch {
	case serialText != "" && (!serial.MatchString(serialText) || strings.Trim(serialText, "0") == ""):
		return fmt.Errorf("serial %.40q: want 32 hexadecimal digits in lower case, not all of them 0", serialText)
	case target == "":
		return nil
	case kind == client.ShareNFS:
		return errors.New("--target is for iSCSI and NVMe, and not for NFS")
	}
	if err := checkName(kind, target); err != nil {
		return fmt.Errorf("target %w", err)
	}
	return nil
}

// Target returns the name of a new share's target, or "" for NFS. It includes a part of the serial, because the
// volume's name may pass to another volume, and because another cluster may have that name too.
func Target(kind client.ShareKind, volume, serial string) string {
	name := fmt.Sprintf("%s:%s.%.8s", authority, strings.ReplaceAll(strings.ToLower(volume), "_", "-"), serial)
	switch kind {
	case client.ShareISCSI:
		return "iqn." + name
	case client.ShareNVMe:
		return "nqn." + name
	}
	return ""
}

// IsGeneratedTarget reports whether a target's name has the form that Target gives it.
func IsGeneratedTarget(name string) bool { return strings.Contains(name, "."+authority+":") }

// FromArchive returns a share that was read from an archive, or nil if it is nil or invalid. An archive may be foreign,
// and the operator is shown a command with the share's texts. FromArchive also returns nil for a share of nodes, because
// the CSI driver creates that again by itself.
func FromArchive(s *client.Share) *client.Share {
	if s == nil {
		return nil
	}
	s = new(*s)
	Unseal(&s.ShareSpec, false)
	if IsForNodes(s) || s.Serial == "" || Check(&s.ShareSpec) != nil || CheckIdentity(s.Kind, s.Serial, s.Target) != nil {
		return nil
	}
	return s
}

// NeedsAdmin reports whether a share takes something that belongs to the whole cluster: a floating address, or a port
// outside the range that the cluster hands out.
func NeedsAdmin(s *client.ShareSpec) bool {
	inRange := s.Port >= client.SharePortFirst && s.Port <= client.SharePortLast
	return s.Address.IsValid() || s.Port > 0 && !inRange
}
