package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Known is a volume that the cluster's directory lists and that has not been removed.
type Known struct {
	Name, UUID string
	SizeBytes  int64
	Members    []client.MemberStatus
	Refused    []string // members whose link is refused, so that starting them would not help
}

// Line returns the entry for k in a list of volumes, with the state unreachable.
func (k *Known) Line() client.VolumeLine {
	l := client.VolumeLine{Name: k.Name, UUID: k.UUID, SizeBytes: k.SizeBytes, State: client.StateUnreachable, InSync: []string{}, Members: []string{}}
	for _, m := range k.Members {
		l.Members = append(l.Members, m.Server)
	}
	return l
}

// withoutEpoch reports whether v has never had a master as far as its servers can tell, because it has failed or awaits
// its creation. Its uuid is then missing, or only a proposal.
func withoutEpoch(v *client.ClusterVolume) bool {
	epoch, _ := record.ParseEpoch(v.Epoch) // an invalid epoch counts as none
	return epoch.IsZero() && v.State != client.StateUnreachable
}

// AddUnreachable adds to s, as unreachable, the volumes that the directory lists but no server has reported (rule N5).
// Such a volume replaces a listed volume of the same name that only awaits its creation.
func AddUnreachable(s *client.ClusterStatus, known []Known) {
	reported := map[string]bool{}
	for i := range s.ClusterVolumes {
		reported[s.ClusterVolumes[i].UUID] = true
	}
	for i := range known {
		k := &known[i]
		if reported[k.UUID] || slices.ContainsFunc(k.Members, func(m client.MemberStatus) bool { return notAsked(s.Servers, m.Server) }) {
			continue
		}
		switch at := slices.IndexFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.Name == k.Name && withoutEpoch(&v) }); {
		case at < 0:
			s.ClusterVolumes = append(s.ClusterVolumes, unreachable(k, s.Servers))
		case s.ClusterVolumes[at].State == client.StateFailed: // Keep the failed entry, because its server says what is wrong.
			s.ClusterVolumes[at].UUID = k.UUID
		default:
			s.ClusterVolumes[at] = unreachable(k, s.Servers)
		}
	}
	slices.SortFunc(s.ClusterVolumes, byName)
}

func byName(a, b client.ClusterVolume) int {
	return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.UUID, b.UUID))
}

// notAsked reports whether a server is running and linked, but has not answered the request for its status.
func notAsked(servers []client.ServerStatus, id string) bool {
	return slices.ContainsFunc(servers, func(s client.ServerStatus) bool { return s.Server == id && s.Linked && !s.Answers })
}

func unreachable(k *Known, servers []client.ServerStatus) client.ClusterVolume {
	var away, refused, empty, retired []string
	for _, m := range k.Members {
		switch i := slices.IndexFunc(servers, func(s client.ServerStatus) bool { return s.Server == m.Server }); {
		case i < 0:
			retired = append(retired, m.Server)
		case servers[i].Answers:
			empty = append(empty, m.Server)
		case slices.Contains(k.Refused, m.Server):
			refused = append(refused, m.Server)
		default:
			away = append(away, m.Server)
		}
	}
	var why []string
	var next []client.Advice
	if len(away) > 0 {
		why, next = append(why, "no answer from "+join(away)), append(next, finding.Manual("start "+join(away)))
	}
	if len(refused) > 0 {
		why = append(why, "the link to "+join(refused)+" is refused")
		next = append(next, finding.Advise("repair the refused link to %s (`%v` says how)", join(refused), finding.Run("status")))
	}
	if len(empty) > 0 {
		why = append(why, "the volume is missing from the data directory of "+join(empty))
		next = append(next, finding.Advise("restart %s with the data disk mounted", join(empty)))
	}
	if len(retired) > 0 {
		why = append(why, "the cluster has retired "+join(retired))
	}
	if images := foundIn(servers, k.UUID); len(images) > 0 {
		why, next = append(why, lastImages(images)), append(next, recoverAdvice(k.Name))
	} else {
		next = append(next, finding.If("its data is lost for good", finding.Run("volume remove", k.Name, "--no-majority")))
	}
	return k.entry("no server that answers has it: "+strings.Join(why, "; "), finding.Join("; ", next...))
}

// entry returns the entry for k in the cluster's status, with the state unreachable.
func (k *Known) entry(why string, next client.Advice) client.ClusterVolume {
	v := client.ClusterVolume{Name: k.Name, UUID: k.UUID, SizeBytes: k.SizeBytes, State: client.StateUnreachable,
		Epoch: record.Epoch{}.String(), InSync: []string{}, Roster: k.Members, Served: []client.ServedStatus{}}
	finding.SetVolume(&v, finding.List{finding.New(finding.Unreachable, why, next)})
	return v
}

func join(ids []string) string { return strings.Join(ids, ", ") }

// namesListed is the maximum number of lost volumes that the reason in a server's status lists.
const namesListed = 8

// CameBackEmpty notes in a server's status that it has returned with another data directory, and still lacks the
// volumes in lost.
func CameBackEmpty(s *client.ServerStatus, lost []string) {
	if len(lost) == 0 {
		return
	}
	s.Lost = slices.SortedFunc(slices.Values(lost), client.ByNumber)
	why := "the server came back empty, without the data directory that held " + join(s.Lost[:min(len(lost), namesListed)])
	if more := len(lost) - namesListed; more > 0 {
		why += fmt.Sprintf(" and %d more", more)
	}
	next := finding.None
	if s.Next == "" {
		next = finding.Advise("if its data disk is not mounted, stop %s, mount the disk and start it again; otherwise other copies refill it", s.Server)
	}
	finding.SetServer(s, append(finding.List{finding.New(finding.ServerEmpty, why, next)}, s.Findings...))
}
