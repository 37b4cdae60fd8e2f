// Package sharetext puts a share into words for the operator, the same for the command line and the web page: what it is,
// and which commands a client types. It is pure.
package sharetext

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

var kindNames = map[client.ShareKind]string{client.ShareNFS: "NFS", client.ShareISCSI: "iSCSI", client.ShareNVMe: "NVMe/TCP"}

// Kind returns the usual spelling of a share's protocol.
func Kind(kind client.ShareKind) string { return cmp.Or(kindNames[kind], string(kind)) }

// Place returns where clients find a share: its address, or "port N".
func Place(s *client.ShareSpec) string {
	if s.Address.IsValid() {
		return s.Address.Addr().String()
	}
	return "port " + strconv.Itoa(s.Port)
}

// Summary returns a text such as "NFS at 10.0.0.200".
func Summary(s *client.Share) string { return Kind(s.Kind) + " at " + Place(&s.ShareSpec) }

// Admitted returns the networks or the initiators that may use a share.
func Admitted(s *client.ShareSpec) (list []string) {
	for _, network := range s.Allow {
		if network.IsSingleIP() {
			list = append(list, network.Addr().String())
		} else {
			list = append(list, network.String())
		}
	}
	return append(list, s.Initiators...)
}

// ClientCommands returns what a Linux client types, as root, in order to use a share. USER, SECRET and KEY stand for the
// share's secret. A share with a port has no commands, because Kubernetes mounts it.
func ClientCommands(s *client.Share) []string {
	if !s.Address.IsValid() {
		return nil
	}
	address := s.Address.Addr().String()
	host := address
	if s.Address.Addr().Is6() {
		host = "[" + address + "]"
	}
	switch s.Kind {
	case client.ShareNFS:
		return []string{fmt.Sprintf("mount -t nfs -o vers=4.2,hard %s /mnt", quote(host+":/"))}
	case client.ShareISCSI:
		node := fmt.Sprintf("iscsiadm -m node -T %s -p %s", s.Target, quote(host+":3260"))
		list := []string{node + " -o new"}
		if s.Authenticated {
			list = append(list, node+" -o update -n node.session.auth.authmethod -v CHAP -n node.session.auth.username -v USER -n node.session.auth.password -v SECRET")
		}
		return append(list, node+" --login")
	}
	connect := fmt.Sprintf("nvme connect -t tcp -a %s -s 4420 -n %s --keep-alive-tmo 5 --reconnect-delay 1 --ctrl-loss-tmo -1", address, s.Target)
	if s.Authenticated {
		connect += " --dhchap-secret KEY"
	}
	return []string{connect}
}

// quote keeps a shell from reading the brackets of an IPv6 address as a pattern.
func quote(word string) string {
	if strings.Contains(word, "[") {
		return "'" + word + "'"
	}
	return word
}

// createCommand returns the command that creates a share with the same identity, so that its clients recognize it. FILE
// stands for the file with its secret.
func createCommand(s *client.Share) client.Advice {
	words := []string{s.Volume, "--" + string(s.Kind)}
	add := func(wanted bool, more ...string) {
		if wanted {
			words = append(words, more...)
		}
	}
	add(s.Address.IsValid(), "--address", s.Address.String())
	add(s.Port != 0, "--port", strconv.Itoa(s.Port))
	add(len(s.Allow) > 0, "--allow", strings.Join(Admitted(&s.ShareSpec), ","))
	add(s.RootSquash, "--root-squash")
	add(len(s.Rules) > 0, "--rule", strings.Join(s.Rules, ","))
	add(s.LookUpGroups, "--look-up-groups")
	add(s.LeaseSeconds != 0, "--lease", strconv.Itoa(s.LeaseSeconds)+"s")
	add(len(s.Initiators) > 0, "--initiator", strings.Join(s.Initiators, ","))
	add(s.BlockSize != 0, "--block-size", strconv.Itoa(s.BlockSize))
	add(s.Authenticated && s.Kind == client.ShareISCSI, "--chap-file", "FILE")
	add(s.Authenticated && s.Kind == client.ShareNVMe, "--dhchap-file", "FILE")
	add(s.Serial != "", "--serial", s.Serial)
	add(s.Target != "", "--target", s.Target)
	return finding.Run("share create", words...)
}

// WasDormant is the Reason in the report of a removal that has forgotten a dormant share. Commands compare the text.
const WasDormant = "it was dormant"

// Removed tells the operator how to bring back the share that a removal has reported.
func Removed(s *client.ShareStatus) client.Advice {
	if s.Reason == WasDormant {
		return finding.Advise("the share was dormant; %v", revive(&s.Share))
	}
	return finding.Advise("to create the same share again, unmount and log out on all its clients, and add --clients-stopped to: %v", createCommand(&s.Share))
}

// Dormant tells the operator how to serve a dormant share.
func Dormant(s *client.Share) client.Advice {
	return finding.Advise("the volume has a dormant share (%s); %v", Summary(s), revive(s))
}

// revive advises the command that creates a dormant share. The volume may lack what the share's clients have seen last. So an
// NFS share gets a new serial, by which a forgotten mount fails instead of continuing. A disk keeps its serial and target.
// The command lacks --clients-stopped, because only a person can know that.
//
// Scripts cut out everything from "share create" to the end of the line, so those words must appear only in the final command.
func revive(s *client.Share) client.Advice {
	if s.Kind == client.ShareNFS {
		renewed := *s
		renewed.Serial = ""
		return finding.Advise("once no other site serves it, and all its clients have unmounted and logged out, type: %v", createCommand(&renewed))
	}
	const stopped = "all its clients have logged out or are powered off, and the other site's gateways are stopped"
	return finding.Advise("the following command is safe only if %s (unreachable is not stopped), and those gateways stay stopped, also across a reboot, until their share is dormant or removed; "+
		"otherwise leave out --serial and --target, and use another --address; to keep them, add --clients-stopped to: %v", stopped, finding.Asserting(stopped, createCommand(s)))
}
