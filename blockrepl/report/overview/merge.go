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

// statement is what one server reports about a volume, with the id of that server and the parsed epoch.
type statement struct {
	*Word
	by    string
	epoch record.Epoch
}

// Volumes merges the servers' reports into one entry per volume, sorted by name. asked is the server that the
// operator queried; its report wins ties.
func Volumes(asked string, reports []Report) []client.ClusterVolume {
	words := map[string][]statement{} // the servers' statements, by the volume's uuid
	uuids := map[string]string{}      // the volumes' uuids, by name
	var without []statement           // statements without an epoch: the server lacks the volume so far, or cannot report it
	for i := range reports {
		r := &reports[i]
		for j := range r.Volumes {
			w := &r.Volumes[j]
			epoch, _ := record.ParseEpoch(w.Epoch) // an invalid epoch counts as none
			s := statement{w, r.Server.Server, epoch}
			if epoch.IsZero() {
				without = append(without, s)
				continue
			}
			// Group the statements by uuid, because a volume that is being renamed has two names for a moment.
			words[w.UUID] = append(words[w.UUID], s)
			uuids[w.Name] = w.UUID
		}
	}
	for _, s := range without {
		uuid, ok := uuids[s.Name]
		if !ok {
			uuid = s.Name // the name serves as the key, and cannot collide with a uuid
		}
		words[uuid] = append(words[uuid], s)
	}
	list := make([]client.ClusterVolume, 0, len(words))
	for _, all := range words {
		slices.SortFunc(all, func(a, b statement) int { return compareAuthority(asked, b, a) })
		list = append(list, merge(all))
	}
	slices.SortFunc(list, byName)
	return list
}

// compareAuthority is positive if statement a about a volume is more reliable than b. A report of a split brain ranks
// first. Next comes the newest epoch, because a partitioned old master does not know that it was replaced. Next comes
// that epoch's master, which alone knows the lags, then in-sync servers, then other copies.
func compareAuthority(asked string, a, b statement) int {
	truth := func(f func(statement) bool) int {
		switch x, y := f(a), f(b); {
		case x == y:
			return 0
		case x:
			return 1
		}
		return -1
	}
	return cmp.Or(
		truth(func(s statement) bool { return s.State == client.StateSplitBrain }),
		a.epoch.Compare(b.epoch),
		truth(func(s statement) bool { return s.Role == "master" }),
		truth(func(s statement) bool { return s.State != client.StateFailed }),
		truth(func(s statement) bool { return slices.Contains(s.InSync, s.by) }),
		truth(func(s statement) bool { return s.member() != client.RoleWitness }),
		truth(func(s statement) bool { return s.by == asked }),
		strings.Compare(b.by, a.by),
	)
}

// member returns the reporting server's role in the volume, or "" if it is not a member.
func (s *statement) member() string {
	for i := range s.Roster {
		if s.Roster[i].Server == s.by {
			return s.Roster[i].Role
		}
	}
	return ""
}

// merge combines the servers' statements about one volume into its entry in the cluster's status. all[0] is the most
// reliable statement.
func merge(all []statement) client.ClusterVolume {
	first := all[0]
	v := client.ClusterVolume{
		Name: first.Name, UUID: first.UUID, SizeBytes: first.SizeBytes, State: first.State, Server: first.by, Master: leader(&first), Epoch: first.Epoch,
		InSync: first.InSync, Roster: first.Roster, Shared: first.Shared, Holder: first.Holder, Slowest: first.Slowest, Lags: first.Lags,
		Served: []client.ServedStatus{}, Move: first.Move, Label: first.Label, Placement: first.Placement, Standby: first.Standby,
		OnDegraded: first.OnDegraded, DefaultPolicy: first.DefaultPolicy,
	}
	if first.Limits != nil {
		v.Limits = new(*first.Limits)
		v.Limits.Waits = 0
		v.Limits.WaitSeconds = 0
	}
	findings := slices.Clone(first.Away.Findings)
	if other := rival(all); other != nil {
		v.State = client.StateSplitBrain
		findings = finding.List{finding.New(finding.SplitBrain, fmt.Sprintf("%s and %s both lead, each without the other", first.by, other.by),
			finding.Advise("stop the clients, then repair the network between %s and %s", first.by, other.by))}
	}
	for i := range all {
		w := &all[i]
		v.SizeBytes = max(v.SizeBytes, w.SizeBytes) // a witness holds no data, and reports size 0
		if slices.Contains(first.InSync, w.by) {
			v.Label = cmp.Or(v.Label, w.Label)
		}
		v.ArchiveLate = v.ArchiveLate || w.ArchiveLate
		if w.Archive != nil && (v.Archive == nil || w.Archive.Sends || w.Archive.Lock != nil && !v.Archive.Sends) {
			v.Archive = &client.ServerArchive{Server: w.by, ArchiveStatus: *w.Archive}
		}
		addWaits(v.Limits, w.Limits)
		if w.Resync != nil {
			v.Resyncs = append(v.Resyncs, client.ServerResync{Server: w.by, ResyncStatus: *w.Resync})
		}
		if w.Scrub != nil && w.member() != "" && w.member() != client.RoleWitness {
			v.Scrubs = append(v.Scrubs, client.ServerScrub{Server: w.by, ScrubStatus: *w.Scrub})
		}
		if w.Disk != nil {
			v.Disks = append(v.Disks, *w.Disk)
		}
		for _, q := range w.Quarantines {
			v.Quarantines = append(v.Quarantines, client.ServerQuarantine{Server: w.by, QuarantineStatus: q})
		}
		if w.member() != client.RoleWitness {
			v.Served = append(v.Served, w.Served)
		}
		if w.Holder == v.Holder {
			v.HolderHosts = append(v.HolderHosts, w.HolderHosts...)
		}
		if i > 0 {
			findings = add(&v, findings, w)
		}
	}
	finding.SetVolume(&v, findings)
	v.HolderHosts = slices.Compact(slices.Sorted(slices.Values(v.HolderHosts)))
	v.MasterStays, v.Hint = following(&v, all)
	slices.SortFunc(v.Scrubs, func(a, b client.ServerScrub) int { return strings.Compare(a.Server, b.Server) })
	slices.SortFunc(v.Disks, func(a, b client.CopyDisk) int { return strings.Compare(a.Server, b.Server) })
	slices.SortFunc(v.Served, func(a, b client.ServedStatus) int { return strings.Compare(a.Server, b.Server) })
	return v
}

// leader returns the volume's active master according to w, or "" if w only remembers a former master.
func leader(w *statement) string {
	switch {
	case w.Role == "master":
		return w.by
	case w.State == client.StateHealthy, w.State == client.StateDegraded, w.State == client.StateCatchingUp, w.State == client.StateResyncing:
		return w.Master
	}
	return ""
}

// rival detects a split brain. It returns the statement of a second master that accepts writes independently of the
// master all[0], or nil. A master that waits for all[0], or counts it as in sync, is no rival, because it cannot commit
// and will soon learn that it was replaced.
func rival(all []statement) *statement {
	leads := func(w *statement) bool {
		return w.Role == "master" && (w.State == client.StateHealthy || w.State == client.StateDegraded)
	}
	if !leads(&all[0]) {
		return nil
	}
	for i := 1; i < len(all); i++ {
		if w := &all[i]; leads(w) && w.epoch != all[0].epoch && !slices.Contains(w.InSync, all[0].by) && !slices.Contains(all[0].InSync, w.by) {
			return w
		}
	}
	return nil
}

// add appends to known the problems that only w's server knows: those of its disks and clients, or that it is not a
// member. Such a problem can make v degraded. Problems of links and lags are left out, because the master's view of
// them is better.
func add(v *client.ClusterVolume, known finding.List, w *statement) finding.List {
	own := w.Away.Findings
	news := own.Local()
	nonMember := w.member() == "" && w.State != client.StateHealthy
	if len(news) == 0 && (w.State == client.StateFailed || nonMember) {
		news = own
	}
	news = news.Where(func(f client.Finding) bool {
		return !slices.ContainsFunc(known, func(k client.Finding) bool { return k.Text == f.Text })
	})
	if len(news) == 0 {
		return known
	}
	for i := range news {
		news[i].Server = cmp.Or(news[i].Server, w.by)
	}
	if known.Next().Text == "" {
		news = news.Advised(w.State, own.Next())
	}
	if v.State == client.StateHealthy && w.State != client.StateHealthy && !nonMember {
		v.State = client.StateDegraded
	}
	return append(known, news...)
}

// addWaits adds to sum how much the volume's IOPS and bandwidth limits have delayed requests on one server. Either
// argument may be nil.
func addWaits(sum, one *client.LimitStatus) {
	if sum == nil || one == nil {
		return
	}
	sum.AtIOPS = sum.AtIOPS || one.AtIOPS && sum.IOPS == one.IOPS
	sum.AtBandwidth = sum.AtBandwidth || one.AtBandwidth && sum.BandwidthBytes == one.BandwidthBytes
	sum.Limited = sum.AtIOPS || sum.AtBandwidth
	sum.Waits += one.Waits
	sum.WaitSeconds += one.WaitSeconds
}
