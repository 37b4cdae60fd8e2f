package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: volume.Local, the state of a server's disks and clients. Does: describes local problems,
// unless the status already shows a worse one. Goes to: the status.

// archiveLate is the archive lag above which the status warns. A shorter lag may be just a restart.
const archiveLate = 5 * time.Minute

// diagnosis builds the findings of a volume's status. The embedded status supplies the other facts.
type diagnosis struct {
	*client.VolumeStatus
	say  explain.Speaker
	list finding.List
}

// diagnose sets the state in st, and returns the findings. It starts with the state
// machine's findings and then applies local problems, the worst last.
func diagnose(st *client.VolumeStatus, here *volume.Local, status *replica.Status, say explain.Speaker) finding.List {
	t := &diagnosis{VolumeStatus: st, say: say}
	t.State = client.VolumeState(status.State)
	t.list = say.Findings(status)
	if slices.ContainsFunc(status.Reasons, func(r health.Reason) bool { return r.Why == health.WhyRemoved }) {
		// Replace the advice to edit the configuration, because the volume need not come from a [[volume]] section.
		t.list = t.list.Advised(t.State, finding.Run("volume remove", t.Name, "--copy", say.Self.String()))
	}
	if here.FoundImage != "" && slices.ContainsFunc(status.Next, func(a health.Advice) bool { return a.Do == health.DoInit }) {
		t.list = t.list.Advised(t.State, finding.Run("volume recover", t.Name)) // init is refused beside a found image
	}
	t.move(st.Move)
	// Local problems override only these states, because the other states already carry advice.
	fine := st.State == client.StateHealthy || st.State == client.StateDegraded || st.State == client.StateResyncing
	if fine && here.JournalFull {
		t.replaceStatus(client.StateSuspended, finding.NoSpace, say.Text(explain.JournalFull), spaceAdvice(say, here.DataDir))
	}
	// A new master whose image is full reports only that it waits for its disk, so the full image is reported for that
	// reason too.
	waits := slices.ContainsFunc(status.Reasons, func(r health.Reason) bool { return r.Why == health.WhyAwaitsDisk })
	switch {
	case !here.ImageFull || !fine && !waits:
	case here.GoesBack:
		t.replaceStatus(client.StateSuspended, finding.NoSpace, say.Text("{at}the volume is going back to a snapshot, and finds no space to keep its previous content, which is needed to undo the rollback"), spaceAdvice(say, here.DataDir))
	default:
		t.replaceStatus(client.StateSuspended, finding.NoSpace, say.Text("the image's disk has no space for committed writes; reads on this server wait until there is space"), spaceAdvice(say, here.ImagePlace))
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
	for _, s := range here.ShutOut {
		t.add(finding.ShutOut, s.String(), finding.Manual("stop that client's VM or program on "+s.Host))
	}
	if why := archiveTrouble(st.Archive); why != "" {
		t.add(finding.LateArchive, say.Text("{at}%s", why), finding.Run("backup status"))
		st.Archive.Late = true
	}
	return t.list
}

// archiveTrouble returns why a volume's archive needs attention, or "". Among the servers that can reach the archive,
// only the one that sends the backups reports a problem, but each reports the tampering or the fork that it has found.
func archiveTrouble(a *client.ArchiveStatus) string {
	if a == nil {
		return ""
	}
	if a.Forked {
		return a.Failure
	}
	return cmp.Or(a.Tampering, archiveLateness(a), wording.ProofTrouble(a.Proof, "the backup"), a.Unprotected(), a.Unpruned)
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
	case late(a.BaselessSeconds) && a.BehindGap:
		return fmt.Sprintf("the newest state cannot be restored from the archive; it has needed a new base (full backup) for %v", long(a.BaselessSeconds))
	case late(a.BaselessSeconds):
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
		t.add(finding.Rollback, "the volume is going back to an earlier state; clients are let in when the rollback has finished", finding.None)
		return
	}
	var next []client.Advice
	undo := finding.Run("snapshot rollback", t.Name+"@"+lost.Undo)
	if len(lost.Silent) > 0 {
		next = append(next, finding.Advise("start %s, or repair the network to it: then the rollback continues by itself", strings.Join(lost.Silent, " or ")))
	}
	damaged := lost.Lost.Len() > 0
	switch {
	case lost.Undo != "" && next != nil:
		next = append(next, finding.Advise("if that server is gone for good, bring back what the volume held before: %v", finding.Asserting("that server is gone for good", undo)))
	case lost.Undo != "":
		next = append(next, finding.Advise("bring back what the volume held before: %v", undo))
	case lost.Others:
		next = append(next, finding.Advise("go back to another snapshot: %v", finding.Run("snapshot list", t.Name)))
	case next == nil && !damaged:
		next = append(next, finding.Advise("restore the volume from an archive or a backup as another volume. This one holds a mixture of two states; to look for files in it: %v",
			finding.Asserting("you accept a mixture of two states", finding.Run("snapshot rollback", t.Name+"@-0s", "--accept-loss"))))
	}
	why := "no server that answers can show"
	switch {
	case damaged:
		next = append(next, finding.Advise("to finish the rollback with zeroes in place of the damaged blocks: %v",
			finding.Asserting("you accept zeroes in place of the damaged blocks", finding.Run("snapshot rollback", fmt.Sprintf("%s@%d", t.Name, lost.To), "--accept-loss"))))
		why = fmt.Sprintf("is damaged at offset %d on every server that answers", lost.Lost.Lo)
	case lost.Cause != "":
		why = "cannot be read: " + lost.Cause
	}
	t.replaceStatus(client.StateSuspended, finding.Rollback, fmt.Sprintf("no client is let in: the volume is going back to what it held at record number %d, which %s", lost.To, why), finding.Join("; ", next...))
}

// spaceAdvice returns advice on freeing space at path.
func spaceAdvice(say explain.Speaker, path string) client.Advice {
	if pool, ok := strings.CutPrefix(path, lvm.Prefix); ok {
		return finding.Manual(say.Text("{on}free some space in thin pool %s, for example with lvextend", pool))
	}
	return finding.Manual(say.Text(explain.MakeSpace, path))
}

// replaceStatus replaces the volume's state, and all its findings by one.
func (t *diagnosis) replaceStatus(state client.VolumeState, kind client.FindingKind, why string, next client.Advice) {
	t.State = state
	t.list = nil
	t.add(kind, why, next)
}

// add appends a finding about this server's own disks or clients.
func (t *diagnosis) add(kind client.FindingKind, why string, next client.Advice) {
	f := finding.New(kind, why, next)
	f.Local = true
	f.Server = t.say.Self.String()
	t.list = append(t.list, f)
}

// overrule is like add, but withdraws the advice of the earlier findings.
func (t *diagnosis) overrule(kind client.FindingKind, why string, next client.Advice) {
	t.list = t.list.WithoutAdvice()
	t.add(kind, why, next)
}

// promoteOn returns the advice to promote one of the servers.
func (t *diagnosis) promoteOn(servers []string) client.Advice {
	return finding.On(servers, finding.Run("volume promote", t.Name))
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
	next := finding.Manual(t.say.Text("make the image available: the server opens it by itself within %s; if its path is wrong, correct the configuration and restart this server", here.Retry))
	if here.DiskNext.Text != "" {
		next = finding.Advise("%s%v", t.say.Text("{at}"), here.DiskNext)
	}
	if others := t.others(t.say.Self.String()); t.leads() && len(others) > 0 {
		next = finding.Advise("%v; or promote another one that is in sync (%s): %v", next, strings.Join(others, " "), finding.Run("volume promote", t.Name, "--server", others[0]))
	}
	fault := here.DiskFault
	if fault == nil {
		t.replaceStatus(t.State, finding.ImageUnavailable, t.say.Text("{at}%s", here.Late), next)
		return
	}
	t.replaceStatus(t.State, finding.Disk, t.say.Text("{at}%s", fault.Why), next)
	t.list[0].Disk = fault.Disk
	if fault.Obstacle != "" {
		t.add(finding.ImageUnavailable, fault.Obstacle, finding.None)
	}
}

// unseen reports that the server is still scanning its image to see whether it is blank. That replaces the state
// machine's reason, which distrusts the image until the scan ends.
func (t *diagnosis) unseen(here *volume.Local, reasons []health.Reason) {
	if here.Unseen != "" && slices.ContainsFunc(reasons, func(r health.Reason) bool { return r.Why == health.WhyNotBelieved && r.Text == here.Unseen }) {
		t.replaceStatus(client.StateSuspended, finding.ImageUnavailable, t.say.Text("this server reads its image %s to see whether it is blank; then the volume comes into being by itself", here.Image), finding.None)
	}
}

// hang reports a hung image disk. Nothing else reveals it: the journal still accepts writes, and peers cannot
// see it.
func (t *diagnosis) hang(here *volume.Local) {
	if here.Hangs == 0 || t.State != client.StateHealthy && t.State != client.StateDegraded && t.State != client.StateCatchingUp {
		return
	}
	next := finding.Manual(t.say.Text("repair the disk, then restart this server"))
	if others := t.others(t.Master); t.leads() && len(others) > 0 {
		next = finding.Advise("on another server in sync (%s): %v; then %v", strings.Join(others, " "), t.promoteOn(others), next)
	}
	t.State = client.StateSuspended
	t.overrule(finding.ImageUnavailable, t.say.Text("this server's image has not answered for %v; reads here wait for it, and in the end writes wait too", here.Hangs), next)
}

// missing reports the files that this server would lack at its next start. Their advice replaces any other, because
// other advice may include a restart.
func (t *diagnosis) missing(list []volume.Missing) {
	for _, m := range slices.Backward(list) {
		if t.State == client.StateHealthy {
			t.State = client.StateDegraded
		}
		t.overrule(finding.MissingFiles, t.say.Text("{at}%s", m.Why), finding.Advise("%s%v", t.say.Text("{on}"), m.Next))
	}
}

// unreadable reports read errors in an image that the volume depends on.
func (t *diagnosis) unreadable(u *volume.Unreadable) {
	if t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	if u.Reads > 0 {
		t.add(finding.Damage, t.say.Text("%d reads of this server's image failed, and no other server could answer them; the last error: %s", u.Reads, u.Last),
			finding.Manual(t.say.Text("bring another server in sync, then replace the disk of this server")))
	}
	waits := func(p client.PeerStatus) bool {
		return p.Server == u.Stuck.String() && p.State == health.Resync.String()
	}
	if u.Stuck.IsZero() || !slices.ContainsFunc(t.Peers, waits) {
		return
	}
	// This overrides other advice, because nothing else unblocks the resync.
	next := finding.Manual("write over these bytes from a client (what they held is lost), and the resync continues by itself")
	if others := t.others(t.Master); len(others) > 0 {
		next = finding.Advise("on another server in sync (%s), which has these bytes: %v; then replace the disk of %s", strings.Join(others, " "), t.promoteOn(others), t.Master)
	}
	t.overrule(finding.Damage, fmt.Sprintf("the resync of %s cannot pass some unreadable bytes: %s", u.Stuck, u.Why), next)
}
