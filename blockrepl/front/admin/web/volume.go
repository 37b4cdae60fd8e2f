package web

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// volumePage is the page of one volume.
type volumePage struct {
	Volume      *row
	Status      *client.VolumeStatus // of the authoritative server; nil if it did not answer
	Space       *client.SpaceStatus  // the most space that any copy uses, and the least that any copy has free
	Members     []memberRow
	Clients     []attached
	Timeline    *timeline
	Snapshots   []client.Snapshot // without automatic ones, newest first
	Archive     *client.ArchiveStatus
	Archiver    string
	Moves       []client.CopyMove
	Jobs        list[client.Job]
	Removed     []client.KeptVolume
	Quarantines []quarantine
	Events      []client.StateChange
	Missing     []string
	Share       *shareDetail  // nil if the volume has no share
	Dormant     client.Advice // about the volume's dormant share, if it has one
}

// memberRow is a row of the table of members. Unknown parts are nil.
type memberRow struct {
	Badge      badge
	Status     *client.VolumeStatus // as the member itself reports it
	Peer       *client.PeerStatus   // the member as the master sees it
	Waits      *client.WaitStatus
	Promotable bool
}

// attached is a row of the table of clients.
type attached struct {
	client.ClientStatus
	Server string
	Rate   *overview.Rate
}

func noVolume(r *http.Request, now *sample, name string) *frame {
	return failure(r, now, http.StatusNotFound, fmt.Sprintf("No server that answers has a volume %q.", name))
}

func (p *Pages) showVolume(r *http.Request, now *sample, name string) *frame {
	v := now.status.ClusterVolume(name)
	if v == nil {
		return noVolume(r, now, name)
	}
	jobs := make(chan list[client.Job], 1) // fetched in parallel with the details, so that a hung server delays the page only once
	go func() { jobs <- p.jobsWhere(r, now, func(j client.Job) bool { return j.Volume == name }) }()
	d := p.volumeDetail(r.Context(), now, v)
	removed := p.removed(r.Context(), now, "")
	page := &volumePage{Volume: newRow(now, v), Status: d.members[v.Server], Timeline: newTimeline(&d.snapshots, d.at),
		Events: d.events, Missing: slices.Concat(d.missing, removed.missing)}
	page.Jobs = <-jobs
	page.Share, page.Dormant = shareOf(&now.status, v.UUID)
	for _, b := range page.Volume.Badges() {
		page.addMember(b, &d)
	}
	page.Snapshots = slices.DeleteFunc(slices.Clone(d.snapshots.Snapshots), func(b client.Snapshot) bool { return b.Automatic })
	slices.Reverse(page.Snapshots)
	page.Removed = slices.DeleteFunc(slices.Clone(removed.removed), func(k client.KeptVolume) bool { return k.UUID != v.UUID })
	for _, q := range v.Quarantines {
		page.Quarantines = append(page.Quarantines, quarantine{v.Name, q})
	}
	if v.Move != nil {
		page.Moves = []client.CopyMove{*v.Move}
	}
	return newFrame(r, now, "volume", v.Name+": "+string(v.State), page)
}

// addMember adds a member's row, its clients and its view of the archive.
func (p *volumePage) addMember(b badge, d *detail) {
	st := d.members[b.Server]
	m := memberRow{Badge: b, Status: st, Promotable: st != nil && !slices.Contains([]string{"master", "witness", "split"}, b.Class)}
	if master := d.members[p.Volume.Master]; master != nil {
		if master == st {
			m.Waits = st.Waits
		} else if i := slices.IndexFunc(master.Peers, func(o client.PeerStatus) bool { return o.Server == b.Server }); i >= 0 && b.Class != "witness" {
			m.Peer = &master.Peers[i]
			m.Waits = master.Peers[i].Waits
		}
	}
	if !isWritten(p.Volume.ClusterVolume) {
		m.Waits = nil
	}
	p.Members = append(p.Members, m)
	if st == nil {
		return
	}
	for _, c := range st.Clients {
		p.Clients = append(p.Clients, attached{c, b.Server, d.rates[connectionOf(b.Server, &c)]})
	}
	if st.Archive != nil && (p.Archive == nil || st.Archive.Sends) {
		p.Archive = st.Archive
		p.Archiver = b.Server
	}
	if s := st.Space; s != nil {
		others := cmp.Or(p.Space, s)
		p.Space = &client.SpaceStatus{UsedBytes: max(s.UsedBytes, others.UsedBytes), FreeBytes: min(s.FreeBytes, others.FreeBytes)}
	}
}

// timeline is the time axis drawn on a volume's page. It runs from the oldest snapshot to now.
type timeline struct {
	From, To  time.Time
	Exact     time.Time // every moment since this time can be opened on some server; may be zero
	Snapshots []client.Snapshot
}

// newTimeline returns the timeline of a volume's snapshots, or nil if there are none.
func newTimeline(list *client.VolumeSnapshots, now time.Time) *timeline {
	if len(list.Snapshots) == 0 {
		return nil
	}
	t := &timeline{From: list.Snapshots[0].Time, To: now, Snapshots: list.Snapshots}
	for _, h := range list.History {
		if !h.ExactSince.IsZero() && (t.Exact.IsZero() || h.ExactSince.Before(t.Exact)) {
			t.Exact = h.ExactSince
		}
	}
	return t
}

// X returns the position of a time on the timeline, as a percentage. It clamps the result, because the servers' clocks
// may differ.
func (t *timeline) X(at time.Time) string {
	whole := t.To.Sub(t.From)
	return percent(int64(max(0, min(at.Sub(t.From), whole))), int64(whole))
}

// Min returns the first whole second after the oldest snapshot, as Unix time. It is the earliest second that the
// operator can choose.
func (t *timeline) Min() int64 { return t.From.Unix() + 1 }
