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

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/urfave/cli/v2"
)

func backupRestoreCommand() *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "make a volume from its backup in an archive",
		UsageText: "blockrepl backup restore VOLUME [--archive URL] [--at TIME|NUMBER] [--dry-run] [options]",
		Description: `Fills VOLUME with what a volume held, as an archive has it: the newest state, or that of --at.
TIME is such as -15m or 2026-01-31T15:04. If the cluster has no VOLUME, it is created first.
The backup supplies the options that no flag gives, except those that choose the servers or
depend on them. The label comes back only under the same name.

It is refused once a client has written to the volume, if it is a clone, or while another restore
fills it. To go back on a volume in use, see "blockrepl snapshot rollback"; to look at an old
state, restore it under another name.

The beginning of the volume is written last: after an interruption it does not look whole. Run
the command again then.

EXAMPLES:
   blockrepl backup restore vol0 --dry-run
   blockrepl backup restore vol0 --archive 's3://backups/lab?endpoint=https://10.0.0.9:9000'
   blockrepl backup restore yesterday --source vol0 --at -1d

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, the message says why
   6 the server does not answer`,
		Flags: withTimeout(adminFlags(placeFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "at", Usage: "as it was at `TIME`, or at a number (default: the newest state)"},
			&cli.StringFlag{Name: "source", Usage: "the volume is called `NAME` in the archive, or has this uuid (default: VOLUME)"},
			dryRunFlag(),
		}, optionFlags(option.Any, restoreDefault)...)...)...), 7*24*time.Hour),
		Action: restore,
	}
}

func restoreDefault(o *option.Option) string {
	if o.Archived {
		return "as in the backup"
	}
	return o.Default
}

func restore(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "VOLUME"); err != nil {
		return err
	}
	at, err := placeOf(c)
	if err != nil {
		return err
	}
	volume := c.Args().First()
	if !client.ValidName(volume) {
		return term.Usagef("backup restore: name %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", volume)
	}
	to, err := localMoment(c.String("at"))
	if err != nil {
		return err
	}
	q := client.FromArchiveRequest{ArchivePlace: at, Volume: c.String("source"), To: to, DryRun: c.Bool("dry-run")}
	given, err := readOptions(c, option.Any)
	if err != nil {
		return err
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	there, err := findRestored(c, a, volume, q.DryRun)
	if err != nil {
		return err
	}
	if _, fixed := given.Split(option.Settable); there && len(fixed) > 0 {
		fmt.Fprintf(c.App.ErrWriter, "warning: %s exists, so these options have no effect now: %v\n", volume, fixed)
	}
	var r client.FromArchiveReport
	if !there && q.DryRun {
		return command(c, a.PlanRestore, volume, q, &r, func(w io.Writer) { printRestore(w, &r, toUse(c, r.Volume)) })
	}
	if !there {
		if err := createRestored(c, a, volume, &q, given); err != nil {
			return err
		}
	}
	stop := showProgress(c, a, volume)
	defer stop()
	fill := func(ctx context.Context, volume string, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
		r, err := a.FromArchive(ctx, volume, q)
		if err != nil || q.DryRun {
			return r, err
		}
		return r, setLate(c, a, volume, archivedOptions(c, a, &r).With(given).Only(option.Settable))
	}
	err = command(c, fill, volume, q, &r, func(w io.Writer) {
		stop()
		printRestore(w, &r, toUse(c, r.Volume))
	})
	if lost := (*client.NoAnswerError)(nil); !q.DryRun && errors.As(err, &lost) && (errors.Is(lost.Err, context.Canceled) || errors.Is(lost.Err, context.DeadlineExceeded)) {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("backup restore: interrupted, and %s is not whole", volume),
			Next: fmt.Sprintf("type the same command again, or give it up: blockrepl volume remove %s", volume)}
	}
	return err
}

// archivedOptions returns the options of the backup for which the restored volume has no value of its own.
func archivedOptions(c *cli.Context, a *client.Client, r *client.FromArchiveReport) option.Values {
	if len(r.Options) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), findWait)
	defer cancel()
	var own option.Values
	s, _ := a.ClusterStatus(ctx, r.Volume) // without an answer, the backup's options win
	if v := s.ClusterVolume(r.Volume); v != nil && v.Detail != nil {
		own = option.OfStatus(v.Detail).Changed()
	}
	sameName := cmp.Or(c.String("source"), r.Volume) == r.Volume
	return option.Values(r.Options).Only(func(o *option.Option) bool { return own[o.Name] == "" && (sameName || o.Name != option.Label) })
}

func printRestore(w io.Writer, r *client.FromArchiveReport, use string) {
	moment := fmt.Sprintf("%s, number %d", client.FormatTime(r.Time), r.Number)
	if r.Done {
		fmt.Fprintf(w, "%s holds what it held at %s; %s\n", r.Volume, moment, use)
	} else {
		fmt.Fprintf(w, "%s would hold what it held at %s; at most %s are to be read from %s\n", r.Volume, moment, units.Bytes(r.ReadBytes), r.From)
	}
	if len(r.Options) > 0 {
		fmt.Fprintln(w, "the backup has these options:", option.Values(r.Options))
	}
	if r.Lost {
		fmt.Fprintln(w, "newer records are in the archive, but after a gap, and no base makes them useful")
	}
}

// findWait bounds the search for a volume.
const findWait = 30 * time.Second

// findVolume reports whether the cluster has the volume, and binds a to its uuid unless a is bound already. If the
// server has no copy, it redirects a to one that does.
func findVolume(c *cli.Context, a *client.Client, volume string) (bool, error) {
	ctx, cancel := context.WithTimeout(c.Context, findWait)
	defer cancel()
	s, err := a.Status(ctx)
	if err != nil {
		return false, err
	}
	list, err := a.Volumes(ctx)
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool {
		return v.UUID == a.UUID && a.UUID != "" || v.Name == volume && a.UUID == ""
	})
	if i < 0 {
		return false, nil
	}
	if id := list.Volumes[i].UUID; id != (record.VolumeID{}).String() { // a table's volume gets its uuid when it is created
		a.UUID = id
	}
	own := s.Volume(list.Volumes[i].Name) // 0 bytes: it is a witness
	if in := list.Volumes[i].InSync; a.Server == "" && len(in) > 0 && (own == nil || own.SizeBytes == 0) {
		a.Server = in[0]
		fmt.Fprintf(term.Remarks(c.App.ErrWriter), "server %s has no copy of %s: server %s reads the archive\n", s.Server, volume, a.Server)
	}
	return true, nil
}

// createRestored creates a volume of the archived size, provided that the archive has the requested state. It
// binds a to the new volume, and q to the archived one.
func createRestored(c *cli.Context, a *client.Client, volume string, q *client.FromArchiveRequest, given option.Values) error {
	ctx, stop := interruptible(c)
	defer stop()
	plan, err := a.PlanRestore(ctx, volume, *q)
	if err != nil {
		return err
	}
	create := client.CreateRequest{SizeBytes: plan.VolumeBytes}
	option.Fill(&create, option.Values(plan.Options).With(given).Only(option.IsEarly))
	r, err := a.Create(ctx, volume, create)
	if err != nil {
		return err
	}
	a.UUID, q.Volume = r.UUID, cmp.Or(plan.SourceUUID, q.Volume)
	fmt.Fprintf(term.Remarks(c.App.ErrWriter), "%s was created with %s on %s\n", volume, units.Bytes(r.SizeBytes), strings.Join(r.Servers, " "))
	warnDegraded(term.Remarks(c.App.ErrWriter), volume, r.Degraded, false)
	_, err = findVolume(c, a, volume)
	return err
}
