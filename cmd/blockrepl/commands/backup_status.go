package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 20, backupStatusCommand) }

func backupStatusCommand() *cli.Command {
	return &cli.Command{
		Name:      "status",
		Usage:     "show how current the backup of each volume is",
		UsageText: "blockrepl backup status [options]",
		Description: `Shows for each volume of the cluster how current the archive is, and which moments it can
restore. Any server or door answers. If no master can confirm that a report covers the newest
writes, as on a server that is cut off, the command says so and exits with 4. It also exits
with 4 if the object lock is missing or overdue, or the store refuses to delete expired backups.
If a reader, a snapshot or another volume keeps expired backups, the command names it.

It says when each backup was last proven equal to its volume, and which moments may be wrong. It
exits with 4 until a difference is mended, and if nothing was proven for more than a day.

EXAMPLES:
   blockrepl backup status
` + backupExits,
		Flags: adminFlags(),
		Action: queryAction(noArguments, func(ctx context.Context, c *cli.Context, a *client.Client) error {
			own, err := a.Status(ctx)
			if err != nil {
				return err
			}
			cluster, err := a.ClusterStatus(ctx, "")
			if err != nil {
				return err
			}
			list := backupsOf(ctx, *a, &own, &cluster)
			confirmBackups(ctx, a, &cluster, list)
			return showArchives(c, &cluster, list)
		}),
	}
}

// volumeBackup is the state of a volume's backups. Sends is set only if the contacted server is the sender, which
// uploads the volume to the archive.
type volumeBackup struct {
	client.ArchiveStatus
	// Server is the id of the server that reported ArchiveStatus, or "" if no server did.
	Server string `json:"server"`
	// Unconfirmed says why the volume may have newer writes than the reporting server knows of, or is "".
	Unconfirmed string `json:"unconfirmed,omitempty"`

	name, sender string
}

// adoptUpkeep adds what only the server that prunes, locks or has audited the backups can report.
func (b *volumeBackup) adoptUpkeep(other *client.ArchiveStatus) {
	b.Unpruned = cmp.Or(b.Unpruned, other.Unpruned)
	b.Tampering = cmp.Or(b.Tampering, other.Tampering)
	if other.Forked {
		b.Forked, b.Failure = true, other.Failure
	}
	if b.Lock == nil || other.Unprotected() != "" {
		b.Lock = other.Lock
	}
	if other.Proof != nil && (other.Sends || b.Proof == nil) && !b.Proof.Unmended() {
		b.Proof = other.Proof
	}
	if other.Sends {
		b.ExpiredBases = other.ExpiredBases
	}
	b.Held = cmp.Or(b.Held, other.Held)
}

// backupsOf returns the backup state of each volume. It prefers the report of the contacted server, then that of the
// server that uploads the volume, and then asks the in-sync copies.
func backupsOf(ctx context.Context, a client.Client, own *client.Status, cluster *client.ClusterStatus) (list []volumeBackup) {
	asked := map[string]*client.Status{own.Server: own}
	reportOf := func(server, volume string) *client.ServerArchive {
		if asked[server] == nil && slices.ContainsFunc(cluster.Servers, func(s client.ServerStatus) bool { return s.Server == server && s.Answers }) {
			a.Server = server
			s, _ := a.Status(ctx) // on error, another in-sync copy may still report
			asked[server] = &s
		}
		if v := cmp.Or(asked[server], new(client.Status)).Volume(volume); v != nil && v.Archive != nil {
			return &client.ServerArchive{Server: server, ArchiveStatus: *v.Archive}
		}
		return nil
	}
	volumes := cluster.ClusterVolumes
	for _, v := range own.Volumes {
		if cluster.ClusterVolume(v.Name) == nil {
			volumes = append(volumes, client.ClusterVolume{Name: v.Name})
		}
	}
	for _, v := range volumes {
		b := volumeBackup{name: v.Name}
		r := cmp.Or(reportOf(own.Server, v.Name), v.Archive)
		for _, server := range v.InSync {
			if r == nil {
				r = reportOf(server, v.Name)
			}
		}
		if r == nil {
			r = &client.ServerArchive{ArchiveStatus: client.ArchiveStatus{Unseen: true, Failure: "the volume's servers are away, out of sync, or have no archive; see " + finding.Run("status", v.Name).Text}}
		}
		b.ArchiveStatus = r.ArchiveStatus
		b.Server = r.Server
		if s := v.Archive; s != nil && s.Sends {
			b.sender = s.Server
			b.Failure = cmp.Or(b.Failure, s.Failure)
		}
		if v.Archive != nil {
			b.adoptUpkeep(&v.Archive.ArchiveStatus)
		}
		b.Sends = b.Sends && b.Server == own.Server
		list = append(list, b)
	}
	return list
}

const (
	// confirmWait is how long `backup status` waits, in total, for masters to confirm the backup states of their
	// volumes.
	confirmWait = 10 * time.Second
	// confirmsMax bounds the concurrent requests that ask masters for the backup states of their volumes.
	confirmsMax = 16
)

// confirmBackups replaces each backup state in list that may be outdated with one that the volume's master has
// confirmed. If no master confirms it, Unconfirmed gets the reason.
func confirmBackups(ctx context.Context, a *client.Client, cluster *client.ClusterStatus, list []volumeBackup) {
	ctx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()
	jobs.Each(list, confirmsMax, func(i int, _ volumeBackup) {
		b := &list[i]
		v := cluster.ClusterVolume(b.name)
		if v == nil || b.Server == "" || b.LeftOut != "" || reportIsCurrent(cluster, v, b.Server) {
			return
		}
		current, err := a.ByID(v.UUID).CurrentBackup(ctx, v.Name)
		switch {
		case err != nil && ctx.Err() != nil:
			b.Unconfirmed = "no master has answered in time"
		case err != nil:
			b.Unconfirmed = asFailure(err).Err.Error()
		case current.Archive == nil:
			b.Unconfirmed = "its master " + current.Server + " does not archive it"
		default:
			failure := cmp.Or(current.Archive.Failure, b.Failure) // keep an upload error that only the sender reported
			earlier := b.ArchiveStatus
			b.ArchiveStatus = *current.Archive
			b.adoptUpkeep(&earlier)
			b.Server = current.Server
			b.Failure = failure
			b.Sends = b.Sends && b.Server == cluster.Server
		}
	})
}

// reportIsCurrent reports whether the server is certain to know every write to v. That holds if the server is in sync,
// and every server that could have taken the volume over has just answered. The caller then skips the master's
// confirmation, which would wake a quiescent volume.
func reportIsCurrent(cluster *client.ClusterStatus, v *client.ClusterVolume, server string) bool {
	answers := func(id string) bool {
		return slices.ContainsFunc(cluster.Servers, func(s client.ServerStatus) bool { return s.Server == id && s.Answers })
	}
	silent := slices.ContainsFunc(v.InSync, func(id string) bool { return !answers(id) })
	serves := v.State == client.StateHealthy || v.State == client.StateDegraded
	return serves && !silent && slices.Contains(v.InSync, server)
}

// archiveTooLate is how long the archive may lack a volume's writes, or its full backup (base), before `backup status`
// fails.
const archiveTooLate = time.Minute

func showArchives(c *cli.Context, cluster *client.ClusterStatus, list []volumeBackup) error {
	unknown := cluster.Incomplete != "" || slices.ContainsFunc(cluster.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State == client.StateUnreachable })
	unmet := concern.Of(cluster).Has(finding.UnmetArchiveSetting)
	defer warnOfHeldRemovals(c.App.ErrWriter, cluster.HeldRemovals)
	if !unknown && !unmet && !slices.ContainsFunc(list, func(b volumeBackup) bool { return b.Server != "" }) {
		if err := output(c, struct{}{}, func(io.Writer) {}); err != nil {
			return err
		}
		next := "to make backups: " + finding.Run("backup archive set", "URL").Text + "; to see what is set: " + finding.Run("backup archive show").Text
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("server %s sends no volume to an archive, nor does any other that answers", cluster.Server),
			Next: next}
	}
	found := map[string]volumeBackup{}
	late := unknown || unmet
	t := term.NewTable(c.App.Writer)
	for _, b := range list {
		a := &b.ArchiveStatus
		found[b.name] = b
		late = late || b.Server == "" || b.Unconfirmed != "" || !isArchived(a) || a.Unpruned != "" || a.Tampering != "" || a.Forked || a.Unprotected() != ""
		switch {
		case b.Server == "":
			t.Row(b.name, "no server reports on its backups")
		case b.Unconfirmed != "":
			t.Row(b.name, "may lack newer writes", archiveReach(a))
			t.Line("  ! the volume's newest state cannot be confirmed: " + b.Unconfirmed)
		default:
			t.Row(b.name, archiveLag(a), archiveReach(a), archiveSender(&b))
		}
		if d := a.Description; d != nil && len(d.Snapshots) > 0 {
			t.Line("  ! snapshots that cannot be restored yet: " + units.Some(d.Snapshots, snapshotsListed))
		}
		if a.Failure != "" {
			t.Line("  ! " + a.Failure)
		}
		for _, line := range append(proofLines("the backup", a.Proof), archiveUpkeep(a)...) {
			t.Line("  " + line)
		}
	}
	err := output(c, found, func(io.Writer) { t.Flush() })
	warn(c.App.ErrWriter, cluster.Incomplete)
	for _, n := range cluster.ArchiveNotes {
		warn(c.App.ErrWriter, n.Reason+"; "+n.Next)
	}
	return cmp.Or(err, unhealthyIf(late))
}

// proofLines says when subject was last proven equal to its volume, and which moments may be wrong.
func proofLines(subject string, p *client.Proof) []string {
	if p == nil {
		return nil
	}
	line := "not yet proven equal to the volume"
	if !p.Time.IsZero() {
		line = fmt.Sprintf("last proven equal to the volume at %s, number %d", client.FormatTime(p.Time), p.Number)
	}
	if p.Failure != "" {
		line += "; the next comparison waits: " + p.Failure
	}
	if p.Overdue {
		line = "! " + line
	}
	return append([]string{line}, differenceLines(subject, p)...)
}

func differenceLines(subject string, p *client.Proof) (lines []string) {
	for _, d := range p.Differences {
		lines = append(lines, "! "+subject+" "+wording.DifferenceText(d))
	}
	return lines
}

// archiveUpkeep returns the lines about tampering, the object lock and the pruning of a volume's backups.
func archiveUpkeep(a *client.ArchiveStatus) (lines []string) {
	if a.Tampering != "" {
		lines = append(lines, "! "+a.Tampering)
	}
	switch l := a.Lock; {
	case l == nil:
	case l.Problem != "":
		lines = append(lines, "! "+l.Problem)
	case l.Until.IsZero():
		lines = append(lines, "the object lock is being checked and extended")
	default:
		lines = append(lines, fmt.Sprintf("locked until %s, in the mode %s", client.FormatTime(l.Until), l.Mode))
	}
	switch {
	case a.Unpruned != "":
		lines = append(lines, "! "+a.Unpruned)
	case a.PrunedElsewhere && a.ExpiredBases > 0:
		lines = append(lines, "left for `blockrepl backup prune`: "+term.Count(uint64(a.ExpiredBases), "expired base"))
	}
	for _, h := range cmp.Or(a.Held, &client.HeldBackups{}).Holds {
		lines = append(lines, "expired backups stay, because "+h.Reason, "  "+h.Next)
	}
	return lines
}

// warnOfHeldRemovals says why the expired backups of removed volumes stay in the archive.
func warnOfHeldRemovals(w io.Writer, removed []client.HeldBackups) {
	for _, v := range removed {
		for _, h := range v.Holds {
			warn(w, fmt.Sprintf("the expired backups of the removed volume %s (%.8s) stay, because %s; %s", v.Volume, v.UUID, h.Reason, h.Next))
		}
	}
}

// isArchived reports whether a volume's backup needs no attention: a recent state can be restored, or soon can be, or
// the volume needs no backup.
func isArchived(a *client.ArchiveStatus) bool {
	if wording.ProofTrouble(a.Proof, "the backup") != "" {
		return false
	}
	if a.Description != nil && a.Description.LagSeconds > archiveTooLate.Seconds() {
		return false
	}
	return a.Unused || !a.BehindGap && max(a.LagSeconds, a.BaselessSeconds) <= archiveTooLate.Seconds()
}

func archiveLag(a *client.ArchiveStatus) string {
	switch {
	case a.LeftOut != "":
		return "is left out: " + a.LeftOut
	case a.Unused:
		return "nobody has written to it"
	case a.Unseen:
		return "this server has not yet read the archive"
	case a.Newest.IsZero():
		return "has nothing yet"
	case a.Proof.Unmended():
		return "has wrong blocks"
	case a.LagRecords > 0 && a.LagSeconds < 1:
		return "lacks the newest " + term.Count(a.LagRecords, "record")
	case a.LagRecords > 0:
		return fmt.Sprintf("%s behind, %s", term.HumanDuration(time.Duration(a.LagSeconds*float64(time.Second))), term.Count(a.LagRecords, "record"))
	case a.Oldest.IsZero() || a.BehindGap:
		return "has all records, but needs a new base (full backup)"
	case a.Description != nil && (a.Description.Number == 0 || len(a.Description.Snapshots) > 0):
		return "has all records, but not all options and snapshots"
	}
	return "has everything"
}

func archiveReach(a *client.ArchiveStatus) string {
	switch {
	case a.Unused || a.Unseen || a.LeftOut != "":
		return ""
	case a.Oldest.IsZero():
		return "cannot restore the volume before the first base (full backup) is there"
	}
	return "back to " + client.FormatTime(a.Oldest)
}

func archiveSender(b *volumeBackup) string {
	switch {
	case b.Unused || b.Unseen || b.LeftOut != "":
		return ""
	case b.SharesOrigin:
		return "shared with its origin until the first write"
	case b.Sends:
		return "sent from here"
	case b.sender != "":
		return "sent by another server, " + b.sender
	}
	return "sent by another server"
}
