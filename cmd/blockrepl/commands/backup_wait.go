package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 50, backupWaitCommand) }

func backupWaitCommand() *cli.Command {
	return &cli.Command{
		Name:      "wait",
		Usage:     "wait until an archive has everything written until now",
		UsageText: "blockrepl backup wait VOLUME | --all [options]",
		Description: `Returns when everything written to VOLUME so far can be restored from the archive, with its
options and named snapshots. Use it before you switch a cluster off: stop the clients first,
so that they flush their caches. It also waits until the newest base (full backup) is proven
equal to the volume, and the bases of its snapshots equal to those snapshots. Last, a server
lists the backup's objects. If the store has lost one, the command waits until that is mended.

The volume's master must confirm which write is the newest. While it cannot, because it or the
server that you ask is cut off, the command keeps waiting and says why.

--all waits for every volume. It names and skips those that are not meant to be archived: volumes
with backup=no, standbys, and unfinished clones, imports and restores. It also waits until the
archive knows which volumes were removed, so that a restore does not bring them back, and until
it has the projects, the revoked certificates and the audit trail. If the keys may not store
those, it only warns.

EXAMPLES:
   blockrepl backup wait vol0
   blockrepl backup wait --all --timeout 10m
` + backupExits,
		Flags:  withTimeout(adminFlags(&cli.BoolFlag{Name: "all", Usage: "wait for every volume of the cluster"}), 24*time.Hour),
		Action: adminAction(optionalVolume, backupWait),
	}
}

// archivePoll is the interval at which `backup wait` polls the backup state of a volume.
const archivePoll = time.Second

// awaitedBackup tracks one volume that `backup wait` waits for.
type awaitedBackup struct {
	name, uuid  string
	verdict     *client.BackupVerdict // of the last successful poll, or nil
	archive     *client.ArchiveStatus // the backup state from the last successful poll
	unconfirmed string                // why no master answered the last poll, or ""
	over        bool                  // the wait has ended: the volume is archived or left out, or err is set
	err         error
	// completeAt is when the round of polls began in which the servers first reported a complete backup, or zero. Only
	// a later audit counts.
	completeAt time.Time
}

func backupWait(c *cli.Context, a *client.Client) error {
	if c.Bool("all") == c.Args().Present() {
		return term.Usagef("backup wait: want VOLUME, or --all")
	}
	ctx, cancel := untilTimeout(c)
	defer cancel()
	if c.Bool("all") {
		return waitForAllBackups(ctx, c, a)
	}
	b := &awaitedBackup{name: c.Args().First()}
	awaitBackups(ctx, c, a, []*awaitedBackup{b})
	switch {
	case b.err != nil:
		return b.err
	case !b.over:
		return notArchivedError(b.name, b.obstacle())
	case b.archive.LeftOut != "":
		return &term.Failure{Code: term.ExitRefused, Err: errors.New(b.outcome()), Next: "see " + finding.Run("volume show", b.name).Text}
	}
	return output(c, b.archive, func(w io.Writer) { fmt.Fprintln(w, b.outcome()) })
}

// waitForAllBackups runs `backup wait --all`. It prints the volumes that are archived, even if it fails for others.
func waitForAllBackups(ctx context.Context, c *cli.Context, a *client.Client) error {
	list, err := allBackupsToAwait(ctx, c, a)
	if err != nil {
		return err
	}
	awaitBackups(ctx, c, a, list)
	report := map[string]*client.ArchiveStatus{}
	var lines, lacking []string
	var refused error
	obstacle := ""
	for _, b := range list {
		switch {
		case b.err != nil:
			refused = errors.Join(refused, errors.New(asFailure(b.err).Error()))
			err = cmp.Or(err, b.err)
		case !b.over:
			lacking = append(lacking, b.name)
			obstacle = cmp.Or(obstacle, b.obstacle())
		default:
			report[b.name] = b.archive
			lines = append(lines, b.outcome())
		}
	}
	if len(list) == 0 {
		lines = []string{"the cluster has no volumes"}
	}
	if err := output(c, report, func(w io.Writer) { term.PrintLines(w, lines) }); err != nil {
		return err
	}
	switch {
	case len(lacking) > 0:
		f := notArchivedError(units.Some(lacking, 10), obstacle)
		f.Err = errors.Join(refused, f.Err)
		return f
	case refused != nil:
		return &term.Failure{Code: asFailure(err).Code, Err: refused}
	}
	return awaitRemovalsAndSettings(ctx, a, c.App.ErrWriter)
}

// awaitRemovalsAndSettings polls until the archive knows of every removal of a volume, and has the cluster's settings.
func awaitRemovalsAndSettings(ctx context.Context, a *client.Client, warnings io.Writer) error {
	const settings = "the projects, the revocations and the audit trail"
	late := notArchivedError(settings, "")
	for {
		switch pending, err := a.PendingRemovals(ctx); {
		case err != nil && ctx.Err() != nil:
			return late
		case len(pending.Volumes) > 0:
			late = notArchivedError("the removals ("+units.Some(pending.Volumes, 10)+")", pending.Failure)
		case pending.Settings != "":
			late = notArchivedError(settings, pending.Settings)
		case pending.SettingsDenied != "":
			fmt.Fprintf(warnings, "blockrepl: warning: %s are not backed up: %s; allow the keys to use settings/ in the archive\n", settings, pending.SettingsDenied)
			return nil
		default:
			return err
		}
		if !clock.Sleep(ctx, archivePoll) {
			return late
		}
	}
}

// allBackupsToAwait returns the cluster's volumes. It keeps polling while the contacted server says that its list may
// be incomplete.
func allBackupsToAwait(ctx context.Context, c *cli.Context, a *client.Client) (list []*awaitedBackup, err error) {
	for unconfirmed := ""; ; {
		cluster, err := a.ClusterStatus(ctx, "")
		if err != nil && (ctx.Err() == nil || unconfirmed == "") {
			return nil, err
		}
		if err == nil && cluster.Incomplete == "" {
			for _, v := range cluster.ClusterVolumes {
				list = append(list, &awaitedBackup{name: v.Name, uuid: v.UUID})
			}
			return list, nil
		}
		if unconfirmed == "" {
			unconfirmed = fmt.Sprintf("server %s cannot know all volumes: %s", cluster.Server, cluster.Incomplete)
			fmt.Fprintln(term.Remarks(c.App.ErrWriter), "waiting, because "+unconfirmed)
		}
		if !clock.Sleep(ctx, archivePoll) {
			return nil, notArchivedError("the volumes", unconfirmed)
		}
	}
}

// awaitBackups polls the volumes' backup states until the wait for each volume has ended, or ctx is done.
func awaitBackups(ctx context.Context, c *cli.Context, a *client.Client, list []*awaitedBackup) {
	quiet := *a
	quiet.Passed = nil // or every forwarded poll would print a line
	told := map[string]bool{}
	for list = slices.Clone(list); ; {
		now := time.Now() // the same for all volumes, so that clones can share an audit
		jobs.Each(list, confirmsMax, func(_ int, b *awaitedBackup) { b.ask(ctx, &quiet, now) })
		list = slices.DeleteFunc(list, func(b *awaitedBackup) bool { return b.over })
		doubts := map[string]string{}
		for _, b := range list {
			if b.unconfirmed != "" && !told[b.name] {
				doubts[b.name] = b.unconfirmed
				told[b.name] = true
			}
		}
		for _, name := range slices.Sorted(maps.Keys(doubts)) {
			fmt.Fprintf(term.Remarks(c.App.ErrWriter), "waiting, because the newest state of %s cannot be confirmed: %s\n", name, doubts[name])
		}
		if len(list) == 0 || !clock.Sleep(ctx, archivePoll) {
			return
		}
	}
}

// ask polls the volume's backup state, and updates b. It has the store read only before a success, so that a long wait
// costs no requests to the store.
func (b *awaitedBackup) ask(ctx context.Context, a *client.Client, now time.Time) {
	earlier := b.unconfirmed
	b.poll(ctx, a, nil)
	if b.over && b.err == nil && b.archive.LeftOut == "" {
		b.over = false
		b.unconfirmed = cmp.Or(earlier, "the archive has not answered in time") // stays if ctx ends first
		b.completeAt = cmp.Or(b.completeAt, now)
		b.poll(ctx, a, &b.completeAt)
	}
}

// poll updates b with one answer. If since is not nil, the answer rests on an audit that began after it.
func (b *awaitedBackup) poll(ctx context.Context, a *client.Client, since *time.Time) {
	current, err := a.ByID(b.uuid).PollBackup(ctx, b.name, b.verdict, since)
	switch {
	case err == nil:
		b.note(&current)
	case ctx.Err() != nil:
	case fault.Is[*client.NoAnswerError](err) || codeOf(err) == client.CodeBadRequest:
		b.over = true
		b.err = err
	case codeOf(err) == client.CodeNotFound:
		b.unconfirmed = asFailure(err).Err.Error()
		b.err = b.checkExists(ctx, a)
		b.over = b.err != nil
	default:
		b.unconfirmed = asFailure(err).Err.Error()
	}
}

func (b *awaitedBackup) note(current *client.CurrentBackup) {
	if b.verdict == nil {
		b.uuid = current.UUID
	}
	b.verdict = cmp.Or(current.Verdict, new(client.BackupVerdict))
	b.archive = current.Archive
	b.unconfirmed = ""
	if b.archive == nil {
		b.err = &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("server %s does not send %s to an archive, and is not ready to take that task over from another server", current.Server, b.name),
			Next: "see blockrepl status " + b.name + ", and docs/backup/archive.md"}
	}
	b.over = b.archive == nil || b.archive.LeftOut != "" || b.verdict.Complete
}

// checkExists is called after a server has not found the volume. It returns an error if the cluster's status lacks the
// volume too.
func (b *awaitedBackup) checkExists(ctx context.Context, a *client.Client) error {
	cluster, err := a.StatusOf(ctx, client.StatusQuery{Volumes: []string{cmp.Or(b.uuid, b.name)}})
	if err != nil || len(cluster.ClusterVolumes) > 0 {
		return nil // if the error persists, the next poll reports it
	}
	return cmp.Or(incompleteStatusError(&cluster, b.name), noVolume("the cluster", b.name, volumeNames(ctx, a)))
}

// outcome returns the line to print for a volume whose wait has ended without an error.
func (b *awaitedBackup) outcome() string {
	switch a := b.archive; {
	case a.LeftOut != "":
		return fmt.Sprintf("%s is not archived: %s", b.name, a.LeftOut)
	case a.Unused:
		return fmt.Sprintf("nobody has written to %s, and the archive need not have it", b.name)
	default:
		return fmt.Sprintf("%s can be restored from the archive as it is at number %d, %s", b.name, a.Number, client.FormatTime(a.Newest))
	}
}

// obstacle returns why the wait for the volume is not over, or "" if that is not known.
func (b *awaitedBackup) obstacle() string {
	if b.unconfirmed != "" || b.verdict == nil {
		return fmt.Sprintf("the newest state of %s cannot be confirmed: %s", b.name, cmp.Or(b.unconfirmed, "no master has answered in time"))
	}
	return b.verdict.Obstacle
}

func notArchivedError(volumes, obstacle string) *term.Failure {
	if obstacle != "" {
		obstacle = ": " + obstacle
	}
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("backup wait: the archive does not yet have all of %s%s", volumes, obstacle),
		Next: "look at " + finding.Run("backup status").Text + ", and type the same command again"}
}
