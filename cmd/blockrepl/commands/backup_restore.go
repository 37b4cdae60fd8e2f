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

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/urfave/cli/v2"
)

func backupRestoreCommand() *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "make one volume or all from the backups in an archive",
		UsageText: "blockrepl backup restore VOLUME [--source NAME[@SNAPSHOT]] [--at TIME|SNAPSHOT|NUMBER] [options]\n   blockrepl backup restore --all [PATTERN …] [--at TIME|SNAPSHOT] [options]\n   blockrepl backup restore --cancel [JOB …]",
		Description: `Fills VOLUME with what a volume held, as an archive has it: the newest state, or that of --at.
TIME is such as -15m or 2026-01-31T15:04. If the cluster has no VOLUME, it is created: that is
much faster than filling an existing one. It is called VOLUME.partial until it is whole. The
backup supplies the options that no flag gives. The command names and leaves out the options that
do not fit this cluster. It also leaves out the label if you restore under another name.
--from and --to are other spellings of --archive and --at.
If somebody has deleted or overwritten the backups in a bucket with versioning, add --as-of.

The restore is refused if a client has written to VOLUME, if VOLUME is a clone, or while another
restore fills VOLUME. To go back on a volume in use, see "blockrepl snapshot rollback"; to look
at an old state, restore it under another name. The beginning of an existing volume is written
last, so that a half-restored volume does not look usable. After an interruption, run the command
again.

Snapshots stay in the archive, unless you add --with-snapshots. That makes a new volume with the
named snapshots up to the restored moment, and their times and holds. It runs as a job, like
--all.

--all restores every volume of the archive, or those whose name, label or id matches a PATTERN.
It leaves out a volume that a later volume has replaced. It leaves out a removed volume unless a
PATTERN is exactly that volume's name or id. With a TIME it restores the volumes that existed
then. Several are filled at once, each by one of its own servers, so every server needs the key.
A volume is called NAME.partial until it is whole. If one volume fails, the others continue. An
existing volume of the same name is replaced if it was never written, such as the vol0 of
"blockrepl setup". With --no-majority an unreachable volume of the same name is replaced too.

--all is a job of the servers, which "blockrepl jobs" lists. It continues after Ctrl-C or
--timeout, and if its server restarts or is lost. The same command watches the job again.
--cancel stops the named jobs, or all. A later restore resumes their partial volumes.

EXAMPLES:
   blockrepl backup restore vol0 --dry-run
   blockrepl backup restore yesterday --source vol0 --at -1d
   blockrepl backup restore old --source vol0@monday
   blockrepl backup restore vol0 --with-snapshots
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
			&cli.BoolFlag{Name: "accept-loss", Usage: "continue without the options of a volume whose description is damaged, and without the snapshots that the archive cannot supply"},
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
	q := client.FromArchiveRequest{ArchivePlace: at, Volume: source, To: to, AcceptLoss: c.Bool("accept-loss"), DryRun: c.Bool("dry-run")}
	given, err := readOptions(c, option.Any)
	if err == nil && !c.Bool("all") {
		err = checkRestoredName(c)
	}
	if err != nil {
		return err
	}
	if c.Bool("all") {
		return runRestoreAll(c, a, q, given)
	}
	if c.Bool("with-snapshots") {
		return restoreWithSnapshots(c, a, c.Args().First(), q, given)
	}
	return restoreOne(c, a, c.Args().First(), q, given)
}

func checkRestoredName(c *cli.Context) error {
	switch volume := c.Args().First(); {
	case c.NArg() != 1:
		return term.CheckArgs(c, 1, 1, "VOLUME, or --all")
	case strings.ContainsAny(volume, "*?[") || c.IsSet("cluster") || c.IsSet("no-majority"):
		return term.Usagef("backup restore: patterns, --cluster and --no-majority need --all")
	case strings.Contains(volume, "@"):
		return term.Usagef("backup restore: a snapshot is restored into a volume of its own: blockrepl backup restore NEW --source %s", volume)
	case !client.ValidName(volume):
		return term.Usagef("backup restore: name %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", volume)
	}
	return nil
}

// restoreReport is the output of `backup restore` for a single volume.
type restoreReport struct {
	client.FromArchiveReport
	Notes []string `json:"notes,omitempty"` // archived options that were not applied, and writes that the backup lacks

	created bool // this command has created the volume
}

// restoreOne restores one volume from the archive, and creates the volume if it does not exist. A new volume may be
// filled as NAME.partial, and is then renamed.
func restoreOne(c *cli.Context, a *client.Client, volume string, q client.FromArchiveRequest, given option.Values) (err error) {
	there, err := findRestored(c, a, volume, q.DryRun)
	if err != nil {
		return err
	}
	if q.DryRun && !there {
		defer func() { err = dryRunRestoreError(c, a, volume, err) }()
	}
	if _, fixed := given.Split(option.Settable); there && len(fixed) > 0 {
		fmt.Fprintf(c.App.ErrWriter, "warning: %s exists, so these options have no effect now: %v\n", volume, fixed)
	}
	var r restoreReport
	var options option.Values // nil if the volume existed already
	var notes []string
	warned := map[string]bool{}
	warnOnce := func(warnings []string) {
		for _, text := range warnings {
			if !warned[text] {
				warn(c.App.ErrWriter, text)
			}
			warned[text] = true
		}
	}
	into := volume
	if !there {
		if r, options, err = createRestored(c, a, volume, &q, given); err != nil {
			return err
		}
		notes = r.Notes
		warnOnce(r.Warnings)
		if q.As != nil {
			into += client.PartialSuffix
		}
	}
	fill := func(ctx context.Context, volume string, q client.FromArchiveRequest) (_ restoreReport, err error) {
		defer showProgress(c, a, into)()
		done := r.FromArchiveReport
		if there || !q.DryRun {
			q.IgnoreSpace = c.Bool("ignore-space")
			if done, err = a.FromArchive(ctx, into, q); err != nil && r.created {
				return restoreReport{}, afterChange(err)
			} else if err != nil {
				return restoreReport{}, err
			}
		}
		warnOnce(done.Warnings)
		late := options.Only(option.IsLate).Changed()
		if there {
			archived, unmet := restorejob.ArchivedOptions(&done, given)
			late, notes = restorejob.OptionsOfExisting(context.WithoutCancel(c.Context), a, volume, archived, given)
			notes = append(notes, unmet...)
		}
		if !q.DryRun {
			if q.As != nil {
				a.UUID = cmp.Or(done.UUID, a.UUID)
				into = done.Volume
				done.Volume = volume
			}
			err = afterChange(finishRestored(c, atServer(a, "", a.UUID), into, volume, late))
		}
		if !there {
			// Only the plan has looked the backup up by its name, and the volume has got the plan's options.
			done.Remarks, done.Options, done.Source, done.Snapshots = r.Remarks, r.Options, r.Source, r.Snapshots
			done.DataBytes = r.DataBytes // only the plan estimates the amount of data
		}
		return restoreReport{FromArchiveReport: done, Notes: append(notes, restorejob.MissingWrites(&done)...)}, err
	}
	err = command(c, fill, volume, q, &r, func(w io.Writer) { printRestore(c, w, &r) })
	if lost := (*client.NoAnswerError)(nil); !q.DryRun && errors.As(err, &lost) && (errors.Is(lost.Err, context.Canceled) || errors.Is(lost.Err, context.DeadlineExceeded)) {
		return afterChange(&term.Failure{Code: term.ExitError, Err: fmt.Errorf("backup restore: interrupted, and %s is not whole (only partly restored)", volume),
			Next: fmt.Sprintf("type the same command again, or give it up: blockrepl volume remove %s", into)})
	}
	return err
}

// dryRunRestoreError returns the final error of a restore's dry run, whose own error so far is err. If lost servers
// would make the real restore refuse before it reads the archive, dryRunRestoreError returns that refusal, and prints
// err as a warning.
func dryRunRestoreError(c *cli.Context, a *client.Client, volume string, err error) error {
	_, lost := findRestored(c, a, volume, false)
	if lost != nil && err != nil {
		warn(c.App.ErrWriter, err.Error())
	}
	return cmp.Or(lost, err)
}

// finishRestored sets the late options, which a volume gets only once it is filled. Then it renames the volume from now
// to name, if they differ.
func finishRestored(c *cli.Context, a *client.Client, now, name string, late option.Values) error {
	if err := setLate(c, a, now, late); err != nil || now == name {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), findWait)
	defer cancel()
	_, err := a.Rename(ctx, now, client.RenameRequest{To: name})
	return err
}

func printRestore(c *cli.Context, w io.Writer, r *restoreReport) {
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
		fmt.Fprintln(w, sharetext.Dormant(&share))
	}
	if len(r.Snapshots) > 0 {
		place, _ := archiveOf(c) // restore has already validated the flags
		fmt.Fprintln(w, restorewatch.SnapshotsStay(cmp.Or(strings.Split(c.String("source"), "@")[0], r.Source), r.Snapshots, place))
	}
}

// findWait is the timeout for looking up a volume in the cluster, and for renaming a restored one.
const findWait = 30 * time.Second

// findVolume reports whether the cluster has the volume, and sets a.UUID to the volume's uuid unless a.UUID is set
// already. If the contacted server has no copy of the volume, findVolume sets a.Server to a server with an in-sync
// copy.
func findVolume(c *cli.Context, a *client.Client, volume string) (bool, error) {
	ctx, cancel := context.WithTimeout(c.Context, findWait)
	defer cancel()
	list, err := a.VolumesOf(ctx, cmp.Or(a.UUID, volume))
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool {
		return v.UUID == a.UUID && a.UUID != "" || v.Name == volume && a.UUID == ""
	})
	if i < 0 {
		return false, nil
	}
	if id := list.Volumes[i].UUID; id != (record.VolumeID{}).String() { // a volume from a [[volume]] section has no uuid until it is created
		a.UUID = id
	}
	s, err := a.LocalStatusOf(ctx, list.Volumes[i].Name)
	if err != nil {
		return false, err
	}
	own := s.Volume(list.Volumes[i].Name) // a witness, which holds no data, reports a size of 0
	if in := list.Volumes[i].InSync; a.Server == "" && len(in) > 0 && (own == nil || own.SizeBytes == 0) {
		a.Server = in[0]
		fmt.Fprintf(term.Remarks(c.App.ErrWriter), "server %s has no copy of %s: server %s reads the archive\n", s.Server, volume, a.Server)
	}
	return true, nil
}

// createRestored creates the volume that a restore will fill, with the archived size, provided that the archive has the
// requested state. It returns the restore's plan and the new volume's options. Except in a dry run, it points a.UUID at
// the new volume and q.Volume at the archived one.
//
// If it sets q.As, the new volume is NAME.partial, which an interrupted restore may have created already.
func createRestored(c *cli.Context, a *client.Client, volume string, q *client.FromArchiveRequest, given option.Values) (r restoreReport, options option.Values, err error) {
	ctx, cancel := untilTimeout(c)
	defer cancel()
	if r.FromArchiveReport, err = a.PlanRestore(ctx, volume, *q); err != nil {
		return r, nil, err
	}
	s, err := a.ClusterStatus(ctx, "")
	if err != nil {
		return r, nil, err
	}
	create := client.CreateRequest{SizeBytes: r.VolumeBytes, DataBytes: r.DataBytes, IgnoreSpace: c.Bool("ignore-space")}
	options = given
	name := volume
	if r.Direct && given[option.Image] == "" && client.ValidName(volume+client.PartialSuffix) {
		name += client.PartialSuffix
	}
	earlier := name != volume && s.ClusterVolume(name) != nil
	create.IgnoreSpace = create.IgnoreSpace || earlier // the earlier partial volume already holds the space
	trial := volume
	if earlier {
		trial = restorejob.TrialName(s.ClusterVolume(name).UUID)
	}
	if archived, notes := restorejob.ArchivedOptions(&r.FromArchiveReport, given); len(archived) > 0 && restorejob.CheckLosses(&s, volume) == nil {
		options, r.Notes, err = restorejob.FitOptions(ctx, a, &s, trial, create, archived, given)
		r.Notes = append(r.Notes, notes...)
	}
	if err != nil || q.DryRun {
		return r, nil, err
	}
	q.Volume = cmp.Or(r.Baseless, r.SourceUUID, q.Volume)
	if name != volume {
		q.As = &client.FinalVolume{Name: volume, Options: options.Only(option.IsLate).Changed()}
	}
	if earlier {
		if err := checkSameSource(ctx, a, s.ClusterVolume(name), r.SourceUUID); err != nil {
			return r, nil, err
		}
		if _, fixed := given.Split(option.IsLate); len(fixed) > 0 {
			fmt.Fprintf(c.App.ErrWriter, "warning: %s exists, so these options have no effect now: %v\n", name, fixed)
		}
		_, err = findVolume(c, a, name)
		return r, options, err
	}
	option.Fill(&create, options.Only(option.IsEarly))
	made, err := a.Create(ctx, name, create)
	if err != nil {
		return r, nil, err
	}
	a.UUID = made.UUID
	r.created = true
	fmt.Fprintf(term.Remarks(c.App.ErrWriter), "%s was created with %s on %s\n", name, units.Bytes(made.SizeBytes), strings.Join(made.Servers, " "))
	warnDegraded(term.Remarks(c.App.ErrWriter), volume, made.Degraded, false)
	_, err = findVolume(c, a, name)
	return r, options, afterChange(err)
}

// checkSameSource returns an error if the partial volume was left by a restore of another backup, because it then has
// that backup's size and options. If the volume does not answer, checkSameSource returns nil, and the restore itself
// reports why.
func checkSameSource(ctx context.Context, a *client.Client, partial *client.ClusterVolume, source string) error {
	has, err := atServer(a, partial.Master, partial.UUID).Restored(ctx, partial.Name)
	if other := err == nil && has.SourceUUID != "" && has.SourceUUID != source; !other {
		return nil
	}
	return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s belongs to a restore of another backup, %.8s", partial.Name, has.SourceUUID),
		Next: "if nobody needs it: blockrepl volume remove " + partial.Name}
}
