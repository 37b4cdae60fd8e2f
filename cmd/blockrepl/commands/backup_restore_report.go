package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Comes from: backup_restore_all.go. Does: prints each volume when it has an outcome, the progress, and the summary.
// Goes to: the operator, and the exit status.

// text returns the writer for everything but JSON.
func (r *restoreAll) text() io.Writer {
	if r.c.Bool("json") {
		return io.Discard
	}
	return r.c.App.Writer
}

// printPlan prints what is known before the first change.
func (r *restoreAll) printPlan() {
	pending, bytes := r.pending(), int64(0)
	for _, it := range pending {
		bytes += it.plan.ReadBytes
		if r.c.Bool("dry-run") && it.plan.SourceUUID != "" {
			it.Outcome = outcomePlanned
		}
	}
	if len(pending) > 0 {
		fmt.Fprintf(r.text(), "%s %s of the cluster %s from %s; at most %s are to be read\n",
			would(r.c, "restoring", "would restore"), term.Count(uint64(len(pending)), "volume"), r.Cluster, r.Archive, units.Bytes(bytes))
	}
	for _, id := range slices.Sorted(maps.Keys(r.blind)) {
		fmt.Fprintf(r.c.App.ErrWriter, "warning: server %s cannot read the archive, so the others do: %v\n", id, r.blind[id])
	}
	if r.lost != nil {
		fmt.Fprintln(r.c.App.ErrWriter, "warning:", r.lost)
	}
	for _, it := range r.Volumes {
		it.print(r.text())
	}
}

func (it *restoreItem) print(w io.Writer) {
	moment := fmt.Sprintf("what it held at %s, number %d", client.FormatTime(it.Time), it.Number)
	switch it.Outcome {
	case outcomeRestored:
		fmt.Fprintf(w, "%s is ready on %s, with %s\n", it.Volume, strings.Join(slices.Sorted(slices.Values(it.Servers)), " "), moment)
	case outcomePlanned:
		fmt.Fprintf(w, "%s would hold %s\n", it.Volume, moment)
	case outcomePresent:
		fmt.Fprintf(w, "%s is here already\n", it.Volume)
	case outcomeLeftOut:
		fmt.Fprintf(w, "%s (%s) is left out: %s\n", it.Volume, shortID(it.SourceUUID), it.Reason)
		return
	case outcomeFailed:
		verdict := "is NOT restored"
		if it.unsure {
			verdict = "is NOT known to be restored"
		}
		fmt.Fprintf(w, "%s %s: %s\n", it.Volume, verdict, strings.TrimSuffix(it.Reason+"; "+it.Next, "; "))
		return
	default:
		return
	}
	if it.Resumed {
		fmt.Fprintln(w, "   it was resumed where an earlier attempt had stopped")
	}
	if it.State == client.StateDegraded {
		fmt.Fprintln(w, "   "+notAllInSync(it.Volume))
	}
	for _, note := range it.Notes {
		fmt.Fprintln(w, "   "+note)
	}
}

// restoreAndPrint restores an item, and prints its outcome at once.
func (r *restoreAll) restoreAndPrint(ctx context.Context, it *restoreItem) error {
	switch err := r.restore(ctx, it); {
	case err == nil:
		it.Outcome = outcomeRestored
	case ctx.Err() == nil:
		it.fail(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.finished += it.plan.ReadBytes
	if term.IsTerminal(r.c.App.ErrWriter) {
		fmt.Fprint(r.c.App.ErrWriter, eraseLine)
	}
	it.print(r.text())
	return nil
}

// showProgress shows the progress of all pending items on one line of stderr, if that is a terminal.
func (r *restoreAll) showProgress(ctx context.Context) (stop func()) {
	pending, began := r.pending(), time.Now()
	return pollProgress(ctx, r.c.App.ErrWriter, func(ctx context.Context) {
		s := r.progress(ctx, pending)
		s.LeftSeconds = time.Since(began).Seconds() / float64(max(1, s.DoneBytes)) * float64(s.TotalBytes-s.DoneBytes)
		r.mu.Lock()
		defer r.mu.Unlock()
		fmt.Fprint(r.c.App.ErrWriter, eraseLine+workText(&s))
	})
}

// progress adds up the work of the servers that are filling volumes.
func (r *restoreAll) progress(ctx context.Context, items []*restoreItem) client.WorkStatus {
	r.mu.Lock()
	sum, fills := client.WorkStatus{What: "restore", DoneBytes: r.finished}, map[string][]string{}
	for _, it := range items {
		sum.TotalBytes += it.plan.ReadBytes
		if it.filler != "" {
			fills[it.filler] = append(fills[it.filler], it.into)
		}
	}
	r.mu.Unlock()
	for server, names := range fills {
		s, _ := atServer(r.a, server, "").Status(ctx) // the restore itself reports errors
		for _, name := range names {
			if v := s.Volume(name); v != nil && v.Work != nil {
				sum.DoneBytes, sum.Waits = sum.DoneBytes+v.Work.DoneBytes, max(sum.Waits, v.Work.Waits)
			}
		}
	}
	return sum
}

// conclude prints the summary, and returns an error unless every chosen volume is there.
func (r *restoreAll) conclude(ctx context.Context) error {
	by := map[string][]*restoreItem{}
	for _, it := range r.Volumes {
		it.Outcome = cmp.Or(it.Outcome, outcomeStopped)
		by[it.Outcome] = append(by[it.Outcome], it)
	}
	w, counts := r.text(), []string{fmt.Sprint(len(by[outcomeRestored])+len(by[outcomePlanned]), would(r.c, " restored", " would be restored"))}
	for _, kind := range [][2]string{{outcomePresent, "here already"}, {outcomeLeftOut, "left out"}, {outcomeFailed, "failed"}, {outcomeStopped, "unfinished"}} {
		if n := len(by[kind[0]]); n > 0 {
			counts = append(counts, fmt.Sprint(n, " ", kind[1]))
		}
	}
	fmt.Fprintln(w, strings.Join(counts, ", "))
	if left := by[outcomeLeftOut]; len(left) > 0 {
		fmt.Fprintln(w, "to restore a volume that is left out:", left[0].Next)
	}
	back := slices.Concat(by[outcomeRestored], by[outcomePlanned])
	if i := slices.IndexFunc(back, func(it *restoreItem) bool { return len(it.Snapshots) > 0 }); i >= 0 {
		fmt.Fprintln(w, snapshotsStay(back[i].Volume, back[i].Snapshots, r.flags))
	}
	if r.c.Bool("json") {
		if err := term.PrintJSON(r.c.App.Writer, r); err != nil {
			return err
		}
	}
	if len(by[outcomeLeftOut]) == len(r.Volumes) && r.Damaged == "" {
		return errors.New("backup restore: every volume is left out, so nothing is restored")
	}
	return r.failure(by[outcomeFailed], len(by[outcomeStopped]) > 0 && ctx.Err() != nil, len(back) > 0)
}

// failure returns the command's error. If nothing was restored, volumes that fail alike set the exit status.
func (r *restoreAll) failure(failed []*restoreItem, stopped, someRestored bool) error {
	f := &term.Failure{Code: term.ExitError, Next: "the same command continues, and skips the volumes that are whole"}
	if r.At != "" && strings.HasPrefix(r.c.String("at"), "-") {
		f.Next = "repeat the command with" + r.atFlag() + "; it continues, and skips the volumes that are whole"
	}
	var names []string
	for _, it := range failed {
		names = append(names, it.Volume)
	}
	switch {
	case stopped:
		f.Err = errors.New("backup restore: interrupted")
	case len(failed) > 0:
		verdict := "not restored"
		if slices.ContainsFunc(failed, func(it *restoreItem) bool { return it.unsure }) {
			verdict = "not known to be restored"
		}
		f.Err = fmt.Errorf("backup restore: %s: %s", verdict, units.Some(names, 10))
		if !someRestored && !slices.ContainsFunc(failed, func(it *restoreItem) bool { return it.exit != failed[0].exit }) {
			f.Code = failed[0].exit
		}
		f.Next = "remove the causes above; then " + f.Next
	case r.Damaged == "":
		return nil
	}
	if r.Damaged != "" {
		f.Err = errors.Join(fmt.Errorf("backup restore: the archive has volumes that cannot be read: %s", r.Damaged), f.Err)
	}
	if slices.ContainsFunc(r.Volumes, func(it *restoreItem) bool { return it.changed }) {
		return afterChange(f)
	}
	return f
}

// atFlag returns the flag for the moment, with a leading space, or "".
func (r *restoreAll) atFlag() string {
	if r.At == "" {
		return ""
	}
	return " --at " + r.At
}
