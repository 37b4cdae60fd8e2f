package commands

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// This file renders a single server's view of its volumes.

// renderStatus prints s as a table.
func renderStatus(w io.Writer, s *client.Status, colour bool) {
	fmt.Fprintf(w, "cluster %s, server %s, blockrepl %s\n", s.Cluster, s.Server, s.Version)
	if len(s.Volumes) == 0 {
		fmt.Fprintln(w, "no volumes")
	}
	paint := (&page{colour: colour}).paint
	t := term.NewTable(w)
	for i := range s.Volumes {
		v := &s.Volumes[i]
		t.Row(paint(v.Name, term.Bold), paint(stateText(v.State, v.Standby.StateOrNone()), volumeColour(v.State)), roleText(v, s.Server), sizeText(v, s.Server), positionText(v), inSyncText(v))
		for j := range v.Peers {
			p := &v.Peers[j]
			t.Row("  "+p.Server, paint(p.State, peerColour(p.State)), peerSync(p), since(p.SinceMilli), lagText(v, p), waitText(p.Waits), p.Reason)
			if p.Link != "" {
				t.Line("    " + p.Link)
			}
		}
		addNotes(t, withoutRepeats(v, s.Volumes[:i]), paint)
	}
	t.Flush()
}

// withoutRepeats returns v, unless an earlier volume has failed for the same reason. It then returns a copy whose
// Reason refers to that volume, so that the text is printed only once.
func withoutRepeats(v *client.VolumeStatus, earlier []client.VolumeStatus) *client.VolumeStatus {
	if v.State != client.StateFailed || len(v.Findings) == 0 {
		return v
	}
	list := finding.List(slices.Clone(v.Findings))
	for i := range earlier {
		if e := &earlier[i]; e.State == v.State && len(e.Findings) > 0 && e.Findings[0].Text == list[0].Text {
			v = new(*v)
			list[0].Text = "the same cause as for " + e.Name
			v.Reason = list.Reason()
			if v.Next == e.Next {
				v.Next = ""
			}
			break
		}
	}
	return v
}

// addNotes adds the lines below a volume that are not part of the columns.
func addNotes(t *term.Table, v *client.VolumeStatus, paint func(text, colour string) string) {
	line := func(mark, text, colour string) {
		if text != "" {
			t.Line("  " + paint(mark+text, colour))
		}
	}
	line("! ", v.Reason, volumeColour(v.State))
	line("  ", votesText(&v.Votes), "")
	if r := v.Resync; r != nil {
		line("  ", fmt.Sprintf("resync from %s: %s of %s compared, %s copied, %s left", r.Source, units.Bytes(r.DoneBytes),
			units.Bytes(r.TotalBytes), units.Bytes(r.SentBytes), term.HumanDuration(time.Duration(r.LeftSeconds*float64(time.Second)))), "")
	}
	if v.Work != nil {
		line("  ", workText(v.Work), "")
	}
	if v.Label != "" {
		line("  ", "label: "+v.Label, "")
	}
	if v.Placement != nil {
		line("  ", "placement: "+notableOptions(&client.SetReport{Placement: v.Placement}, option.HealAfter).String(), "")
	}
	if v.Settings != nil {
		line("  ", "settings: "+notableOptions(&client.SetReport{Settings: v.Settings}, option.Snapshots, option.ScrubEvery, option.Follow).String(), "")
	}
	line("  ", limitText(v.Limits), "")
	if v.NotFollowing != "" {
		line("  ", "follow: "+v.NotFollowing, "")
	}
	if v.History != nil {
		line("  ", "history: "+historyText(v.History), "")
	}
	for _, q := range v.Quarantines {
		line("  ", fmt.Sprintf("quarantine %s: records %d to %d of epoch %s are set aside", q.ID, q.First, q.Last, q.Epoch), "")
	}
	line("next: ", v.Next, term.Bold)
}

// limitText says which of a volume's I/O limits are delaying requests, or returns "". l may be nil.
func limitText(l *client.LimitStatus) string {
	if l == nil || !l.Limited {
		return ""
	}
	return "limited: requests wait for " + units.Limits(l.Reached())
}

// roleText returns the server's role and, for a slave or witness, the last known master.
func roleText(v *client.VolumeStatus, self string) string {
	if roleOf(v, self) == client.RoleWitness {
		return "witness of " + v.Master
	}
	if v.Role == "slave" && v.Master != "" {
		return "slave of " + v.Master
	}
	return v.Role
}

func sizeText(v *client.VolumeStatus, self string) string {
	if roleOf(v, self) == client.RoleWitness {
		return "no data"
	}
	return units.Bytes(v.SizeBytes)
}

func positionText(v *client.VolumeStatus) string {
	return fmt.Sprintf("epoch %s last %d committed %d applied %d", v.Epoch, v.Last, v.Committed, v.Applied)
}

func inSyncText(v *client.VolumeStatus) string {
	text := "in sync"
	for _, id := range v.InSync {
		text += " " + id
	}
	if v.LogicalVolume != "" {
		text += ", image in " + v.LogicalVolume
	}
	if v.Shared {
		return text + ", shared"
	}
	if v.Holder != "" {
		text += ", held by " + v.Holder
	}
	return text
}

// votesText says how many of a volume's voting members answer, and how many are needed to change its roster
// (membership). It returns "" if all answer.
func votesText(v *client.VoteStatus) string {
	if v.Answer >= v.Of {
		return ""
	}
	return fmt.Sprintf("%d of %d votes answer, %d are needed", v.Answer, v.Of, v.Needed)
}

func peerSync(p *client.PeerStatus) string {
	switch {
	case p.InSync:
		return "in sync"
	case p.Role == client.RoleWitness || p.Role == client.RoleAsync:
		return p.Role
	}
	return "-"
}

func since(ms int64) string { return term.HumanDuration(time.Duration(ms) * time.Millisecond) }

// lagText describes a peer's lag, which only the master knows.
func lagText(v *client.VolumeStatus, p *client.PeerStatus) string {
	switch {
	case v.Role != "master" || p.Role == client.RoleWitness:
		return ""
	case p.State == "resync": // during a resync, the lag in records says nothing about the peer's image
		return "gets the image"
	case p.LagRecords == 0 && (p.State == "down" || p.State == "probe"): // the peer may have lost data since it last answered
		return "had everything"
	case p.LagRecords == 0:
		return "has everything"
	case p.Durable == 0: // the peer has not yet reported to this master
		return "behind at most " + term.Count(p.LagRecords, "record")
	}
	text := fmt.Sprintf("behind %s, %s", term.Count(p.LagRecords, "record"), units.Bytes(p.LagBytes))
	if p.LagSeconds > 0 {
		text += ", " + term.HumanDuration(time.Duration(p.LagSeconds*float64(time.Second)))
	}
	return text
}

// waitText describes how long writes waited for a server, or returns "" if that is unknown.
func waitText(w *client.WaitStatus) string {
	if w == nil {
		return ""
	}
	return fmt.Sprintf("writes wait %.1f ms, p99 %.1f ms", w.MedianMilli, w.P99Milli)
}

func volumeColour(s client.VolumeState) string {
	switch s {
	case client.StateHealthy:
		return term.Green
	case client.StateDegraded, client.StateCatchingUp, client.StateResyncing:
		return term.Yellow
	}
	return term.Red
}

func peerColour(state string) string {
	switch state {
	case "live":
		return term.Green
	case "down":
		return term.Red
	}
	return term.Yellow
}
