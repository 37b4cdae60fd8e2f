package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: volume.Local, the state of a server's disks and clients. Does: describes local problems,
// unless the status already shows a worse one. Goes to: the status.

// Messages for a full journal, which the state machine learns of only at the next disk check.
const (
	journalFull = "{at}no space for the journal; new writes wait in memory"
	makeSpace   = "{on}free some space on the file system of %s"
)

// archiveLate is the archive lag above which the status warns. A shorter lag may be just a restart.
const archiveLate = 5 * time.Minute

// diagnosis builds the reasons and advice of a volume's status. The embedded status supplies the other facts.
type diagnosis struct {
	*client.VolumeStatus
	say explain.Speaker
	overview.Words
}

// diagnose sets the state, reasons and advice in st, and returns the texts. It starts with the state
// machine's findings and then applies local problems, the worst last.
func diagnose(st *client.VolumeStatus, here *volume.Local, status *replica.Status, say explain.Speaker) overview.Words {
	t := &diagnosis{VolumeStatus: st, say: say}
	t.State, t.Words.Next = client.VolumeState(status.State), say.Advice(status.Next)
	if len(status.Reasons) > 0 {
		t.Seen = []string{say.Reasons(status.Reasons)}
		t.SetParts(t.Seen[0], typedReasons(say, status.Reasons)...)
	}
	if slices.ContainsFunc(status.Reasons, func(r health.Reason) bool { return r.Why == health.WhyRemoved }) {
		// Replace the advice to edit the configuration, because the volume need not come from a [[volume]] section.
		t.Words.Next = fmt.Sprintf("blockrepl volume remove %s --copy %s", t.Name, say.Self)
	}
	t.move(st.Move)
	// Local problems override only these states, because the other states already carry advice.
	fine := st.State == client.StateHealthy || st.State == client.StateDegraded || st.State == client.StateResyncing
	if fine && here.JournalFull {
		t.replaceStatus(client.StateSuspended, say.Text(journalFull), spaceAdvice(say, here, here.DataDir))
	}
	// A new master whose image is full reports only that it waits for its disk, so the full image is reported for that
	// reason too.
	waits := slices.ContainsFunc(status.Reasons, func(r health.Reason) bool { return r.Why == health.WhyAwaitsDisk })
	switch {
	case !here.ImageFull || !fine && !waits:
	case here.GoesBack:
		t.replaceStatus(client.StateSuspended, say.Text("{at}the volume is going back to a snapshot, and finds no space to keep its previous content, which is needed to undo the rollback"), spaceAdvice(say, here, here.DataDir))
	default:
		t.replaceStatus(client.StateSuspended, say.Text("the image's disk has no space for committed writes; reads on this server wait until there is space"), spaceAdvice(say, here, here.ImagePlace))
	}
	if fine && t.leads() && here.GoesBack {
		t.rollback(here.RollbackStall)
	}
	t.late(here)
	t.unseen(here, status.Reasons)
	t.hang(here)
	t.unreadable(&here.Unreadable)
	t.scrubbed(here)
	t.snapshots(here.SnapshotFindings)
	t.missing(here.Missing)
	if here.Clash != "" {
		t.add(say.Text("{at}%s", here.Clash), "")
	}
	if why := archiveTrouble(st.Archive); why != "" {
		t.add(say.Text("{at}%s", why), "blockrepl backup status")
		st.Archive.Late = true
	}
	st.Reason = t.Words.Reason()
	st.Next = t.Words.Next
	st.LocalReason = strings.Join(t.Local, "; ")
	return t.Words
}

// typedReasons converts each of the state machine's reasons into a client.Reason of its own.
func typedReasons(say explain.Speaker, reasons []health.Reason) (parts []client.Reason) {
	for i, r := range reasons {
		part := client.Reason{Text: say.Reasons(reasons[i : i+1])}
		if r.Why == health.WhyOutOfSync && len(r.Servers) == 1 {
			part.Kind = client.ReasonOutOfSync
			part.Server = r.Servers[0].String()
		}
		parts = append(parts, part)
	}
	return parts
}

// archiveTrouble returns why a volume's archive needs attention, or "". Among the servers that can reach the archive,
// only the one that sends the backups reports a problem, but each reports the tampering that it has found.
func archiveTrouble(a *client.ArchiveStatus) string {
	if a == nil {
		return ""
	}
	return cmp.Or(a.Tampering, archiveLateness(a), a.Proof.Trouble("the backup"), a.Unprotected(), a.Unpruned)
}

// archiveLateness returns what the archive has lacked for too long, or "".
func archiveLateness(a *client.ArchiveStatus) string {
	if !a.Sends && !a.Unseen && !a.Unused && a.Failure == "" {
		return ""
	}
	late := func(seconds float64) bool { return seconds > archiveLate.Seconds() }
	long := func(seconds float64) time.Duration { return time.Duration(seconds) * time.Second }
	switch {
	case a.Unseen && late(a.LagSeconds):
		return fmt.Sprintf("the archive could not be read for %v", long(a.LagSeconds))
	case late(a.BaselessSeconds) && !a.BaseElsewhere && a.BehindGap:
		return fmt.Sprintf("the newest state cannot be restored from the archive; it has needed a new base (full backup) for %v", long(a.BaselessSeconds))
	case late(a.BaselessSeconds) && !a.BaseElsewhere:
		return fmt.Sprintf("nothing can be restored from the archive; it has lacked a base (full backup) for %v", long(a.BaselessSeconds))
	case late(a.LagSeconds):
		return fmt.Sprintf("the archive has lacked records for %v", long(a.LagSeconds))
	case a.Description == nil || !late(a.Description.LagSeconds):
		return ""
	case len(a.Description.Snapshots) > 0:
		return fmt.Sprintf("the archive has lacked snapshot %s for %v", a.Description.Snapshots[0], long(a.Description.LagSeconds))
	}
	return fmt.Sprintf("the archive has lacked the volume's current name, options or list of snapshots for %v", long(a.Description.LagSeconds))
}

// rollback explains why clients cannot attach during a rollback.
func (t *diagnosis) rollback(lost *volume.RollbackStall) {
	if lost == nil {
		t.add("the volume is going back to an earlier state; clients are let in when the rollback has finished", "")
		return
	}
	var next []string
	if len(lost.Silent) > 0 {
		next = append(next, fmt.Sprintf("start %s, or repair the network to it: then the rollback continues by itself", strings.Join(lost.Silent, " or ")))
	}
	damaged := lost.Lost.Len() > 0
	switch {
	case lost.Undo != "" && next != nil:
		next = append(next, fmt.Sprintf("if that server is gone for good, bring back what the volume held before: blockrepl snapshot rollback %s@%s", t.Name, lost.Undo))
	case lost.Undo != "":
		next = append(next, fmt.Sprintf("bring back what the volume held before: blockrepl snapshot rollback %s@%s", t.Name, lost.Undo))
	case lost.Others:
		next = append(next, fmt.Sprintf("go back to another snapshot: blockrepl snapshot list %s", t.Name))
	case next == nil && !damaged:
		next = append(next, fmt.Sprintf("restore the volume from an archive or a backup as another volume. This one holds a mixture of two states; to look for files in it: blockrepl snapshot rollback %s@-0s --accept-loss", t.Name))
	}
	why := "no server that answers can show"
	switch {
	case damaged:
		next = append(next, fmt.Sprintf("to finish the rollback with zeroes in place of the damaged blocks: blockrepl snapshot rollback %s@%d --accept-loss", t.Name, lost.To))
		why = fmt.Sprintf("is damaged at offset %d on every server that answers", lost.Lost.Lo)
	case lost.Cause != "":
		why = "cannot be read: " + lost.Cause
	}
	t.replaceStatus(client.StateSuspended, fmt.Sprintf("no client is let in: the volume is going back to what it held at record number %d, which %s", lost.To, why), strings.Join(next, "; "))
}

// spaceAdvice returns advice on freeing space at path. It also suggests deleting a removed volume for good, because
// such a volume keeps its space for days.
func spaceAdvice(say explain.Speaker, here *volume.Local, path string) string {
	next := say.Text(makeSpace, path)
	if pool, ok := strings.CutPrefix(path, lvm.Prefix); ok {
		next = say.Text("{on}free some space in thin pool %s, for example with lvextend", pool)
	}
	if here.Kept != "" {
		next += fmt.Sprintf("; or, if nobody will ever need the removed volume %s again: blockrepl volume remove %s", here.Kept, here.Kept)
	}
	return next
}

// replaceStatus replaces the volume's state, all its reasons and its advice with the given ones.
func (t *diagnosis) replaceStatus(state client.VolumeState, why, next string) {
	t.State = state
	t.Words = overview.Words{Local: []string{why}, Next: next}
}

// add appends a reason, and sets the advice if there is none yet.
func (t *diagnosis) add(why, next string) {
	t.Local = append(t.Local, why)
	t.Words.Next = cmp.Or(t.Words.Next, next)
}

// others returns the volume's in-sync servers, except the given server.
func (t *diagnosis) others(server string) []string {
	return slices.DeleteFunc(slices.Clone(t.InSync), func(id string) bool { return id == server })
}

// leads reports whether this server is the master.
func (t *diagnosis) leads() bool { return t.Master == t.say.Self.String() }

// late reports an image that is not open yet: why the last attempt to open it failed, and what to do.
func (t *diagnosis) late(here *volume.Local) {
	if here.Late == "" {
		return
	}
	next := t.say.Text("make the image available: the server opens it by itself within %s; if its path is wrong, correct the configuration and restart this server", here.Retry)
	if here.DiskNext != "" {
		next = t.say.Text("{at}%s", here.DiskNext)
	}
	if others := t.others(t.say.Self.String()); t.leads() && len(others) > 0 {
		next += fmt.Sprintf("; or promote another one that is in sync (%s): blockrepl volume promote %s --server %s", strings.Join(others, " "), t.Name, others[0])
	}
	why := t.say.Text("{at}%s", here.Late)
	t.replaceStatus(t.State, why, next)
	if fault := here.DiskFault; fault != nil {
		parts := []client.Reason{{Kind: client.ReasonDisk, Server: t.say.Self.String(), Disk: fault.Disk, Text: t.say.Text("{at}%s", fault.Why), Next: next}}
		if fault.Obstacle != "" {
			parts = append(parts, client.Reason{Text: fault.Obstacle})
		}
		t.SetParts(why, parts...)
	}
}

// unseen reports that the server is still scanning its image to see whether it is blank. That replaces the state
// machine's reason, which distrusts the image until the scan ends.
func (t *diagnosis) unseen(here *volume.Local, reasons []health.Reason) {
	if here.Unseen != "" && slices.ContainsFunc(reasons, func(r health.Reason) bool { return r.Why == health.WhyNotBelieved && r.Text == here.Unseen }) {
		t.replaceStatus(client.StateSuspended, t.say.Text("this server reads its image %s to see whether it is blank; then the volume comes into being by itself", here.Image), "")
	}
}

// hang reports a hung image disk. Nothing else reveals it: the journal still accepts writes, and peers cannot
// see it.
func (t *diagnosis) hang(here *volume.Local) {
	if here.Hangs == 0 || t.State != client.StateHealthy && t.State != client.StateDegraded && t.State != client.StateCatchingUp {
		return
	}
	next := t.say.Text("repair the disk, then restart this server")
	if others := t.others(t.Master); t.leads() && len(others) > 0 {
		next = fmt.Sprintf("on another server in sync (%s): blockrepl volume promote %s; then %s", strings.Join(others, " "), t.Name, next)
	}
	t.State = client.StateSuspended
	t.Words.Next = ""
	t.add(t.say.Text("this server's image has not answered for %v; reads here wait for it, and in the end writes wait too", here.Hangs), next)
}

// missing reports the files that this server would lack at its next start. Their advice replaces any other, because
// other advice may include a restart.
func (t *diagnosis) missing(list []volume.Missing) {
	for _, m := range slices.Backward(list) {
		if t.State == client.StateHealthy {
			t.State = client.StateDegraded
		}
		t.Words.Next = ""
		t.add(t.say.Text("{at}%s", m.Why), t.say.Text("{on}%s", m.Next))
	}
}

// unreadable reports read errors in an image that the volume depends on.
func (t *diagnosis) unreadable(u *volume.Unreadable) {
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	if u.Reads > 0 {
		t.add(t.say.Text("%d reads of this server's image failed, and no other server could answer them; the last error: %s", u.Reads, u.Last),
			t.say.Text("bring another server in sync, then replace the disk of this server"))
	}
	waits := func(p client.PeerStatus) bool {
		return p.Server == u.Stuck.String() && p.State == health.Resync.String()
	}
	if u.Stuck.IsZero() || !slices.ContainsFunc(t.Peers, waits) {
		return
	}
	// This overrides other advice, because nothing else unblocks the resync.
	t.Words.Next = "write over these bytes from a client (what they held is lost), and the resync continues by itself"
	if others := t.others(t.Master); len(others) > 0 {
		t.Words.Next = fmt.Sprintf("on another server in sync (%s), which has these bytes: blockrepl volume promote %s; then replace the disk of %s", strings.Join(others, " "), t.Name, t.Master)
	}
	t.add(fmt.Sprintf("the resync of %s cannot pass some unreadable bytes: %s", u.Stuck, u.Why), "")
}
