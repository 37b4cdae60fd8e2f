package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 70, backupRestoreCommand) }

func backupRestoreCommand() *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "make one volume or all from the backups in an archive",
		UsageText: "blockrepl backup restore VOLUME [--source NAME[@SNAPSHOT]] [--at TIME|SNAPSHOT|NUMBER] [options]\n   blockrepl backup restore --all [PATTERN …] [--at TIME|SNAPSHOT] [options]\n   blockrepl backup restore --cancel [JOB …]",
		Description: `Fills VOLUME with what a volume held, as an archive has it: the newest state, or that of --at.
TIME is such as -15m or 2026-01-31T15:04. If the cluster has no VOLUME, it is created: that is
much faster than filling an existing one. It is called VOLUME.partial until it is whole. The
backup supplies the options that no flag gives. The command names and leaves out the options that
do not fit this cluster. It also leaves out the label and the group under another name.
If the archive has two branches of the volume, the command prints --at NUMBER/CHECKSUM for each.
If somebody has deleted or overwritten the backups in a bucket with versioning, add --as-of.

The restore is refused if a client has written to VOLUME, if VOLUME is a clone, or while another
restore fills VOLUME. To go back on a volume in use, see "blockrepl snapshot rollback"; to look
at an old state, restore it under another name. The beginning of an existing volume is written
last, so that a half-restored volume does not look usable. After an interruption, run the command
again.

Snapshots stay in the archive, unless you add --with-snapshots. That makes a new volume with the
named snapshots up to the restored moment, and their times and holds. It runs as a job, like
--all.

group:NAME restores all volumes of a group at the snapshot of --at. All are checked first, and
then restored in turn. With --source group:OTHER they get new names, as a group's clones do.

--all restores every volume of the archive, or those whose name, label or id matches a PATTERN.
It leaves out a volume that a later volume has replaced. It leaves out a removed volume unless a
PATTERN is exactly that volume's name or id. With a TIME it restores the volumes that existed
then. Several are filled at once, each by one of its own servers, so every server needs the key.
A volume is called NAME.partial until it is whole. If one volume fails, the others continue. An
existing volume of the same name is replaced if it was never written, such as the vol0 of
"blockrepl setup". With --no-majority an unreachable volume of the same name is replaced too.

For an admin, --all first restores the projects, the revoked certificates and the audit trail.

--all is a job of the servers, which "blockrepl jobs" lists. It continues after Ctrl-C or
--timeout, and if its server restarts or is lost. The same command watches the job again.
--cancel stops the named jobs, or all. A later restore resumes their partial volumes.

EXAMPLES:
   blockrepl backup restore vol0 --dry-run
   blockrepl backup restore yesterday --source vol0 --at -1d
   blockrepl backup restore old --source vol0@monday
   blockrepl backup restore vol0 --with-snapshots
   blockrepl backup restore group:vm2 --source group:vm1@monday
   blockrepl backup restore --all --archive s3://backups/lab --key /etc/blockrepl/archive.key
   blockrepl backup restore --all 'db-*' --at monday --copies 2

EXIT STATUS:
   0 done   1 an error, or --all has not restored every volume   2 wrong usage
   3 refused, the message says why   6 the server does not answer`,
		Flags: withTimeout(adminFlags(archiveFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "all", Usage: "restore every volume of the archive, or those that match a PATTERN"},
			&cli.BoolFlag{Name: "cancel", Usage: "stop the running restore jobs, or those with the given ids"},
			&cli.StringFlag{Name: "at", Usage: "as it was at `TIME`, at a snapshot or at a number (default: the newest state)"},
			&cli.StringFlag{Name: "source", Usage: "the volume is called `NAME` in the archive (with a TIME: had that name at that time), or has this uuid; NAME@SNAPSHOT is one of its snapshots (default: VOLUME)"},
			&cli.StringFlag{Name: "cluster", Usage: "with --all, the backups were made by the cluster `NAME` (default: this one, or the archive's only one)"},
			&cli.BoolFlag{Name: "with-snapshots", Usage: "bring back the named snapshots too, as snapshots"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "continue without the options of a volume whose description is damaged, without the snapshots that the archive cannot supply, and with a backup that may be wrong or lacks later writes"},
			volumesOnlyFlag(),
			ignoreSpaceFlag(),
			noMajorityFlag(),
			dryRunFlag(),
		}, optionFlags(option.Any, restoreDefault)...)...)...), 7*24*time.Hour),
		Action: adminAction(anyArguments, restore),
	}
}

func restoreDefault(o *option.Option) string {
	if o.Name != option.Image {
		return "as in the backup"
	}
	return o.Default
}

func restore(c *cli.Context, a *client.Client) error {
	if c.Bool("cancel") {
		return cancelRestores(c, a)
	}
	at, err := archiveOf(c)
	if err != nil {
		return err
	}
	source, snapshot, named := strings.Cut(c.String("source"), "@")
	if named && (snapshot == "" || c.IsSet("at")) {
		return term.Usagef("backup restore: give the moment once: as --source NAME@SNAPSHOT, or with --at")
	}
	to, err := localMoment(cmp.Or(snapshot, c.String("at")))
	if err != nil {
		return err
	}
	given, err := readOptions(c, option.Any)
	if err == nil && !c.Bool("all") {
		err = checkRestoredName(c)
	}
	if err != nil {
		return err
	}
	q := client.RestoreJobRequest{ArchivePlace: at, Cluster: c.String("cluster"), Source: source, At: to, Options: given,
		WithSnapshots: c.Bool("with-snapshots"), VolumesOnly: c.Bool("volumes-only"), AcceptLoss: c.Bool("accept-loss"),
		IgnoreSpace: c.Bool("ignore-space"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	switch group, isGroup := strings.CutPrefix(c.Args().First(), groupPrefix); {
	case isGroup && c.Bool("all"):
		return term.Usagef("backup restore: a group does not go with --all")
	case isGroup:
		return restoreGroup(c, a, group, q)
	case strings.HasPrefix(source, groupPrefix):
		return term.Usagef("backup restore: a group is restored as a group, such as group:%s", c.Args().First())
	case c.Bool("all") && (c.IsSet("source") || given[option.Label] != "" || given[option.Image] != ""):
		return term.Usagef("backup restore: --source, --label and --image are about one volume, and do not go with --all")
	case c.Bool("all"):
		q.Patterns = c.Args().Slice()
	case q.WithSnapshots: // a job, so that the servers continue it after a restart
		q.Volume = c.Args().First()
		q.Source = cmp.Or(source, q.Volume)
	default:
		return watchRestore(c, a, c.Args().First(), q)
	}
	return runRestoreJob(c, a, q)
}

func checkRestoredName(c *cli.Context) error {
	switch volume := c.Args().First(); {
	case c.NArg() != 1:
		return cmdline.CheckArgs(c, 1, 1, "VOLUME, or --all")
	case strings.ContainsAny(volume, "*?[") || c.IsSet("cluster") || c.IsSet("no-majority"):
		return term.Usagef("backup restore: patterns, --cluster and --no-majority need --all")
	case c.IsSet("volumes-only"):
		return term.Usagef("backup restore: --volumes-only needs --all")
	case strings.Contains(volume, "@"):
		return term.Usagef("backup restore: a snapshot is restored into a volume of its own: %v", finding.Run("backup restore", "NEW", "--source", volume))
	case !client.ValidName(strings.TrimPrefix(volume, groupPrefix)):
		return term.Usagef("backup restore: name %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", volume)
	}
	return nil
}

// watchRestore has the server restore one volume, and shows its steps.
func watchRestore(c *cli.Context, a *client.Client, volume string, q client.RestoreJobRequest) error {
	ctx, cancel := untilTimeout(c)
	defer cancel()
	if err := checkAnswers(ctx, a, volume); err != nil {
		return err
	}
	filling := ""
	stopProgress := func() {}
	show := func(u client.RestoreUpdate) {
		switch {
		case u.Warning != "":
			stopProgress()
			warn(c.App.ErrWriter, u.Warning)
		case u.Remark != "":
			fmt.Fprintln(term.Remarks(c.App.ErrWriter), u.Remark)
		case u.Filled:
			filling = ""
		case u.Filling != "":
			stopProgress()
			filling = u.Filling
			stopProgress = showProgress(c, atServer(a, u.Server, ""), filling)
		}
	}
	if a.Server != "" { // a forwarded request brings its updates only at its end
		stopProgress = pollProgress(ctx, c.App.ErrWriter, func(ctx context.Context) {
			printProgress(ctx, c.App.ErrWriter, a, volume)
			printProgress(ctx, c.App.ErrWriter, a, volume+client.PartialSuffix)
		})
	}
	r, err := a.RestoreBackup(ctx, volume, q, show)
	stopProgress()
	if r != nil {
		return cmp.Or(output(c, r, func(w io.Writer) { printRestore(c, w, r) }), err)
	}
	printOutcome(c, err)
	if filling != "" && ctx.Err() != nil {
		return afterChange(&term.Failure{Code: term.ExitError, Err: fmt.Errorf("backup restore: interrupted, and %s is not whole (only partly restored)", volume),
			Next: fmt.Sprintf("type the same command again, or give it up: %v", finding.Run("volume remove", filling))})
	}
	if a.Server != "" && !q.DryRun && ctx.Err() != nil && lacksAnswer(err) { // no update has told how far it came
		return afterChange(&term.Failure{Code: term.ExitError, Err: fmt.Errorf("backup restore: interrupted, and %s may be only partly restored", volume),
			Next: "type the same command again"})
	}
	return err
}

// checkAnswers fails if the server is silent for findWait, because the restore itself would wait for days. The restore
// reports any other error.
func checkAnswers(ctx context.Context, a *client.Client, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, findWait)
	defer cancel()
	_, err := a.VolumesOf(ctx, volume)
	if _, silent := errors.AsType[*client.NoAnswerError](err); silent {
		return err
	}
	return nil
}

func printRestore(c *cli.Context, w io.Writer, r *client.RestoreBackupReport) {
	moment := fmt.Sprintf("%s, number %d", client.FormatTime(r.Time), r.Number)
	if r.Done {
		fmt.Fprintf(w, "%s holds what it held at %s; %s\n", r.Volume, moment, attachHint(c, r.Volume))
	} else {
		fmt.Fprintf(w, "%s would hold what it held at %s; at most %s are to be read from %s\n", r.Volume, moment, units.Bytes(r.ReadBytes), r.From)
	}
	if r.State == client.StateDegraded {
		fmt.Fprintln(w, restorewatch.NotAllInSync(r.Volume))
	}
	if changed := option.Values(r.Options).Changed(); len(changed) > 0 {
		fmt.Fprintln(w, "the backup has these options:", changed)
	}
	term.PrintLines(w, slices.Concat(r.Remarks, r.Notes))
	if r.Share != nil {
		share := *r.Share
		share.Volume = r.Volume
		fmt.Fprintln(w, sharetext.Dormant(&share).Text)
	}
	if len(r.Snapshots) > 0 {
		place, _ := archiveOf(c) // restore has already validated the flags
		fmt.Fprintln(w, restorewatch.SnapshotsStay(cmp.Or(strings.Split(c.String("source"), "@")[0], r.Source), r.Snapshots, place))
	}
}
