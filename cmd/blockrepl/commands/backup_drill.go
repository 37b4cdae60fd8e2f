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

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 60, backupDrillCommand) }

func backupDrillCommand() *cli.Command {
	return &cli.Command{
		Name:      "drill",
		Usage:     "rehearse a restore, check the result, and time it",
		UsageText: "blockrepl backup drill VOLUME [options]",
		Description: `Takes a snapshot of VOLUME, restores that moment from the archive into a scratch volume, and
compares the two byte for byte. It prints how long the restore took. Clients keep working.

The scratch volume, drill-UUID, needs as much space as VOLUME on each server in sync. The
master deletes it and the snapshot afterwards, even if you interrupt the command.

With --as-of the drill restores the newest state that the bucket had at that time. It checks the
backup's checksums, but compares nothing, because VOLUME has changed since.

EXAMPLES:
   blockrepl backup drill vol0
   blockrepl backup drill vol0 --json | jq .restore_seconds

EXIT STATUS:
   0 passed   1 an error   2 wrong usage   3 refused, the message says why
   4 the restore failed, or its result differs   6 the server does not answer`,
		Flags: withTimeout(adminFlags(
			ignoreSpaceFlag(), noMajorityFlag(), asOfFlag(), dryRunFlag(),
		), 7*24*time.Hour),
		Action: adminAction(oneVolume, archiveDrill),
	}
}

// findWait is the timeout for looking up a volume in the cluster.
const findWait = 30 * time.Second

func archiveDrill(c *cli.Context, a *client.Client) error {
	asOf, err := asOfTime(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, min(findWait, c.Duration("timeout")))
	defer cancel()
	v, err := masterStatus(ctx, a, c.Args().First())
	if err != nil {
		return err
	}
	a.UUID = v.UUID
	a.Passed = nil // the message about a forwarded command would break the progress line
	master := atServer(a, v.Master, v.UUID)
	drill := func(ctx context.Context, volume string, q client.DrillRequest) (client.DrillReport, error) {
		defer showProgress(c, master, client.DrillName(v.UUID))()
		return a.Drill(ctx, volume, q)
	}
	q := client.DrillRequest{AsOf: asOf, IgnoreSpace: c.Bool("ignore-space"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	r, err := carryOut(c, drill, v.Name, q, printDrill)
	if lost, ok := errors.AsType[*client.NoAnswerError](err); ok && (errors.Is(lost.Err, context.Canceled) || errors.Is(lost.Err, context.DeadlineExceeded)) {
		if c.Bool("dry-run") {
			return errors.New("backup drill: the dry run was interrupted")
		}
		return afterChange(errors.New("backup drill: interrupted; the master deletes the scratch volume and the snapshot"))
	}
	if err != nil {
		return err
	}
	return drillExit(r)
}

func printDrill(w io.Writer, r *client.DrillReport) {
	if r.Failure != "" {
		return
	}
	if !r.Passed { // a dry run
		fmt.Fprintf(w, "%s would be restored into a scratch volume of %s on %s, and compared; its backup reaches record number %d, %s\n",
			r.Volume, units.Bytes(r.SizeBytes), strings.Join(r.Servers, " "), r.Number, client.FormatTime(r.Time))
		return
	}
	outcome := "matches byte for byte"
	if !r.AsOf.IsZero() {
		outcome = "succeeded from the bucket as of " + client.FormatTime(r.AsOf) + "; it was not compared with the volume"
	}
	fmt.Fprintf(w, "%s passed: the restore of record number %d, %s, %s\n", r.Volume, r.Number, client.FormatTime(r.Time), outcome)
	fmt.Fprintf(w, "a real restore takes about %s: %s written to %s\n",
		term.HumanDuration(time.Duration(r.RestoreSeconds*float64(time.Second))), units.Bytes(r.WrittenBytes), strings.Join(r.Servers, " "))
}

func drillExit(r *client.DrillReport) error {
	switch {
	case r.Failure != "":
		return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("backup drill: %s failed: %s", r.Volume, r.Failure),
			Next: fmt.Sprintf("check the archive with `%v`, and the copies with `%v`", finding.Run("backup verify", r.Volume, "--read-data"), finding.Run("volume scrub", r.Volume))}
	case r.CleanupError != "":
		return afterChange(&term.Failure{Code: term.ExitError, Err: fmt.Errorf("backup drill: %s", r.CleanupError), Next: "run the drill again, which cleans up first"})
	}
	return nil
}

// masterStatus returns the status of a volume as its master sees it.
func masterStatus(ctx context.Context, a *client.Client, volume string) (*client.VolumeStatus, error) {
	list, err := a.VolumesOf(ctx, volume)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool { return v.Name == volume })
	if i < 0 {
		cluster, _ := a.StatusOf(ctx, client.StatusQuery{Volumes: []string{volume}}) // a failure only makes the error below less precise
		return nil, cmp.Or(incompleteStatusError(&cluster, volume), noVolume("the cluster", volume, volumeNames(ctx, a)))
	}
	s, err := askServer(ctx, atServer(a, list.Volumes[i].Master, a.UUID), volume)
	if err != nil {
		return nil, err
	}
	v := s.Volume(volume)
	if v == nil {
		return nil, noVolume("server "+s.Server, volume, nil)
	}
	return v, nil
}
