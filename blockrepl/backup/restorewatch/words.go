package restorewatch

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: watch.go. Does: formats the state of a restore job, and decides with which error the command ends. Goes
// to: the operator.

// ArchiveFlags returns the flags that name an archive, each with a leading space, as a shell reads them.
func ArchiveFlags(p client.ArchivePlace) (flags string) {
	if p.URL != "" {
		flags += " --archive " + units.ShellWord(p.URL)
	}
	if p.Key != "" {
		flags += " --key " + units.ShellWord(p.Key)
	}
	if !p.AsOf.IsZero() {
		flags += " --as-of " + p.AsOf.UTC().Format(time.RFC3339Nano)
	}
	return flags
}

// RestoreByID returns the command that restores the archived volume with that uuid under a new name. It has the archive
// of q, and its choice of snapshots. at is "" for the newest state.
func RestoreByID(q *client.RestoreJobRequest, uuid, at string) string {
	command := fmt.Sprintf("blockrepl backup restore NEW --source %.8s%s", uuid, ArchiveFlags(q.ArchivePlace))
	if at != "" {
		command += " --at " + at
	}
	if q.WithSnapshots {
		command += " --with-snapshots"
	}
	return command
}

// SnapshotsStay returns the message that a restored volume's snapshots stay in the archive, with the command that
// restores the last one.
func SnapshotsStay(volume string, snapshots []string, p client.ArchivePlace) string {
	return fmt.Sprintf("snapshots stay in the archive, where `%v` shows them; to restore one: blockrepl backup restore NEW --source %s@%s%s",
		finding.Run("backup list"), volume, snapshots[len(snapshots)-1], ArchiveFlags(p))
}

// NotAllInSync returns the note that is printed for a restored volume that is degraded.
func NotAllInSync(volume string) string {
	return "not all of the volume's copies are in sync yet; see: " + finding.Run("status", volume).Text
}

func withOutcome(job *client.RestoreJob, outcomes ...client.RestoreOutcome) []client.RestoreJobVolume {
	return slices.DeleteFunc(slices.Clone(job.Volumes), func(v client.RestoreJobVolume) bool { return !slices.Contains(outcomes, v.Outcome) })
}

// PrintSettings prints what a command has taken over besides the volumes. s may be nil.
func PrintSettings(out, warnings io.Writer, s *client.AdoptedSettings, dryRun bool) {
	if s == nil {
		return
	}
	verb := "took"
	if dryRun {
		verb = "would take"
	}
	if len(s.Taken) > 0 {
		fmt.Fprintf(out, "%s over from the archive: %s\n", verb, strings.Join(s.Taken, ", "))
	}
	for _, warning := range s.Troubles() {
		fmt.Fprintln(warnings, "warning: "+warning)
	}
}

// printStart prints what the job is going to do.
func (w *Watcher) printStart(job *client.RestoreJob) {
	pending := withOutcome(job, "", client.RestorePlanned)
	bytes := int64(0)
	for _, v := range pending {
		bytes += v.ReadBytes
	}
	verb := "restoring"
	noun := "volumes"
	if w.Request.DryRun {
		verb = "would restore"
	}
	if len(pending) == 1 {
		noun = "volume"
	}
	if len(pending) > 0 {
		fmt.Fprintf(w.Out, "%s %d %s of the cluster %s from %s; at most %s are to be read\n", verb, len(pending), noun, job.Cluster, job.Archive, units.Bytes(bytes))
	}
	switch {
	case job.Joined:
		fmt.Fprintf(w.Out, "the job %s is doing that already, on server %s; this command watches it\n", job.ID, job.Server)
	case job.ID != "":
		fmt.Fprintf(w.Out, "this is the job %s, which continues if this command ends; to stop it: %s %[1]s\n", job.ID, w.Cancel)
	}
	PrintSettings(w.Out, w.Warnings, job.Settings, w.Request.DryRun)
	for _, warning := range job.Warnings {
		fmt.Fprintln(w.Warnings, "warning: "+warning)
	}
}

func printVolume(w io.Writer, v *client.RestoreJobVolume) {
	moment := fmt.Sprintf("what it held at %s, number %d", client.FormatTime(v.Time), v.Number)
	if n := v.RestoredSnapshots; n == 1 {
		moment += ", and 1 snapshot"
	} else if n > 1 {
		moment += fmt.Sprintf(", and %d snapshots", n)
	}
	switch v.Outcome {
	case client.RestoreRestored:
		fmt.Fprintf(w, "%s is ready on %s, with %s\n", v.Volume, strings.Join(slices.Sorted(slices.Values(v.Servers)), " "), moment)
	case client.RestorePlanned:
		fmt.Fprintf(w, "%s would hold %s\n", v.Volume, moment)
	case client.RestorePresent:
		fmt.Fprintf(w, "%s is here already\n", v.Volume)
	case client.RestoreLeftOut:
		fmt.Fprintf(w, "%s (%.8s) is left out: %s\n", v.Volume, v.SourceUUID, v.Reason)
		return
	case client.RestoreFailed:
		verdict := "is NOT restored"
		if v.Code == client.CodeTimeout {
			verdict = "is NOT known to be restored"
		}
		fmt.Fprintf(w, "%s %s: %s\n", v.Volume, verdict, strings.TrimSuffix(v.Reason+"; "+v.Next, "; "))
		return
	default:
		return
	}
	if v.Resumed {
		fmt.Fprintln(w, "   the restore was resumed where an earlier attempt had stopped")
	}
	if v.State == client.StateDegraded {
		fmt.Fprintln(w, "   "+NotAllInSync(v.Volume))
	}
	for _, note := range v.Notes {
		fmt.Fprintln(w, "   "+note)
	}
}

// printSummary prints how many volumes had each outcome, and how to restore the volumes and snapshots that the job has
// left in the archive.
func (w *Watcher) printSummary(job *client.RestoreJob) {
	back := withOutcome(job, client.RestoreRestored, client.RestorePlanned)
	counts := []string{fmt.Sprint(len(back), " restored")}
	if w.Request.DryRun {
		counts[0] = fmt.Sprint(len(back), " would be restored")
	}
	for _, kind := range []struct {
		outcome client.RestoreOutcome
		words   string
	}{{client.RestorePresent, "here already"}, {client.RestoreLeftOut, "left out"}, {client.RestoreFailed, "failed"}, {client.RestoreUnfinished, "unfinished"}} {
		if n := len(withOutcome(job, kind.outcome)); n > 0 {
			counts = append(counts, fmt.Sprint(n, " ", kind.words))
		}
	}
	fmt.Fprintln(w.Out, strings.Join(counts, ", "))
	if job.Tampering != "" {
		fmt.Fprintln(w.Warnings, "warning: "+job.Tampering)
	}
	if left := withOutcome(job, client.RestoreLeftOut); len(left) > 0 {
		fmt.Fprintln(w.Out, "to restore a volume that is left out:", left[0].Next)
	}
	if i := slices.IndexFunc(back, func(v client.RestoreJobVolume) bool { return len(v.Snapshots) > 0 }); i >= 0 {
		source := back[i].Volume
		if w.Request.Volume != "" {
			source = fmt.Sprintf("%.8s", back[i].SourceUUID)
		}
		fmt.Fprintln(w.Out, SnapshotsStay(source, back[i].Snapshots, w.Request.ArchivePlace))
	}
}

// failureOf returns the error with which the command ends once its job is over, or nil if every chosen volume is
// restored or exists already. If nothing was changed or restored, and all failed volumes have the same error code, the
// error has that code too.
func failureOf(job *client.RestoreJob, q *client.RestoreJobRequest) error {
	if job.Refusal != nil {
		return job.Refusal
	}
	if len(withOutcome(job, client.RestoreLeftOut)) == len(job.Volumes) && job.Damaged == "" {
		return errors.New("backup restore: every volume is left out, so nothing is restored")
	}
	var lines []string
	if job.Damaged != "" {
		lines = append(lines, "backup restore: the archive has volumes that cannot be read: "+job.Damaged)
	}
	next := "the same command continues, and skips the volumes that are completely restored"
	if job.At != "" && strings.HasPrefix(q.At, "-") {
		next = "repeat the command with --at " + job.At + "; it continues, and skips the volumes that are completely restored"
	}
	failed := withOutcome(job, client.RestoreFailed)
	switch {
	case len(withOutcome(job, client.RestoreUnfinished)) > 0:
		lines = append(lines, fmt.Sprintf("backup restore: the job %s was canceled", job.ID))
	case len(failed) > 0:
		lines = append(lines, failedLine(failed))
		next = "remove the causes above; then " + next
	case job.Settings != nil && job.Settings.Failure != "":
		lines = append(lines, "backup restore: "+job.Settings.Failure)
		next = "remove the cause, and repeat the command with --cluster " + job.Cluster // the default may be the new cluster by then
	case job.Damaged == "":
		return nil
	}
	return &client.CommandError{Code: codeOfFailure(job, failed), Text: strings.Join(lines, "\n"), Next: next}
}

func failedLine(failed []client.RestoreJobVolume) string {
	verdict := "not restored"
	var names []string
	for _, v := range failed {
		names = append(names, v.Volume)
		if v.Code == client.CodeTimeout {
			verdict = "not known to be restored"
		}
	}
	return fmt.Sprintf("backup restore: %s: %s", verdict, units.Some(slices.Compact(names), 10))
}

// codeOfFailure returns the error code for a job that has not restored every volume, or "" for an error of no special
// kind.
func codeOfFailure(job *client.RestoreJob, failed []client.RestoreJobVolume) string {
	codes := map[string]bool{}
	for _, v := range failed {
		codes[v.Code] = true
	}
	switch {
	case codes[client.CodeTimeout] || codes[client.CodeIncomplete] || len(withOutcome(job, client.RestoreRestored, client.RestoreUnfinished)) > 0:
		return client.CodeIncomplete
	case len(codes) != 1 || len(withOutcome(job, client.RestorePlanned)) > 0:
		return ""
	}
	return failed[0].Code
}

// PrintCanceled prints the report of a cancellation.
func PrintCanceled(w io.Writer, r *client.CancelRestoreJobsReport, dryRun bool) {
	verb := "canceled"
	if dryRun {
		verb = "would cancel"
	}
	for _, id := range r.Planning {
		fmt.Fprintf(w, "%s the job %s, which was still being planned\n", verb, id)
	}
	for i := range r.Jobs {
		job := &r.Jobs[i]
		var names []string
		for _, v := range withOutcome(job, client.RestoreUnfinished) {
			names = append(names, v.Volume)
		}
		fmt.Fprintf(w, "%s the job %s; %d restored; unfinished: %s\n", verb, job.ID, len(withOutcome(job, client.RestoreRestored)), cmp.Or(units.Some(names, 10), "none"))
	}
	switch {
	case len(r.Jobs) > 0:
		fmt.Fprintln(w, "a volume that was being filled stays as NAME.partial; repeat the restore to resume it, or remove it")
	case len(r.Planning) == 0:
		fmt.Fprintln(w, "no restore job is running")
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(w, "warning: "+warning)
	}
}
