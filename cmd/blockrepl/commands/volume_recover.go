package commands

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// recoverTimeout is the default --timeout for recovering one volume. It exceeds the time that creating a volume may
// take.
const recoverTimeout = time.Minute

func init() { register("volume", 120, volumeRecoverCommand) }

func volumeRecoverCommand() *cli.Command {
	return &cli.Command{
		Name:      "recover",
		Usage:     "make a volume again from an image that outlived its data directory",
		UsageText: "blockrepl volume recover VOLUME [--from FILE] [--no-majority] [--accept-loss]\nblockrepl volume recover --all",
		Description: `Makes VOLUME again from its newest image, after all its copies have lost their data
directories. It gets its size, options and servers back, and a new id. If the image's disk
has the copy's log, the last writes and the snapshots return too; otherwise the command needs
--accept-loss. "blockrepl disk list" names the images. Clients of the lost volume do not continue
on the new one; restart them, or their hosts. See docs/servers/disasters.md.

With --from it uses that image, and VOLUME may be a new name. With --all it recovers each
unreachable volume that has an image; if one volume fails, the others continue. If any other
volume has an image and no master, the command names that volume and exits with an error.

EXAMPLES:
   blockrepl volume recover vol1 --dry-run
   blockrepl volume recover vol1
   blockrepl volume recover --all
` + volumeExits,
		Flags: withTimeout(adminFlags(
			&cli.StringFlag{Name: "from", Usage: "use the image `FILE`, as \"disk list\" names it"},
			&cli.BoolFlag{Name: "all", Usage: "recover all unreachable volumes that have an image"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "use an image that may lack writes or snapshots, or give up a copy with its journal"},
			noMajorityFlag(), dryRunFlag()), recoverTimeout),
		Action: adminAction(anyArguments, volumeRecover),
	}
}

func volumeRecover(c *cli.Context, a *client.Client) error {
	if c.Bool("all") && (c.NArg() > 0 || c.IsSet("from")) {
		return term.Usagef("volume recover: --all takes neither a VOLUME nor --from")
	}
	if err := cmdline.CheckArgs(c, 1, 1, "VOLUME, or --all"); err != nil && !c.Bool("all") {
		return err
	}
	q := client.RecoverRequest{Volume: c.Args().First(), From: c.String("from"), NoMajority: c.Bool("no-majority"), AcceptLoss: c.Bool("accept-loss"), DryRun: c.Bool("dry-run")}
	if c.Bool("all") {
		return recoverAll(c, a, q)
	}
	return clusterCommand(c, a.Recover, q, func(w io.Writer, r *client.RecoverReport) {
		printRecovered(c, w, r)
		fmt.Fprintln(w, afterRecovery)
	})
}

const afterRecovery = `next: check the file system before you mount it, as with e2fsck -f or xfs_repair`

func printRecovered(c *cli.Context, w io.Writer, r *client.RecoverReport) {
	fmt.Fprintf(w, "%s %s on %s, from the image %s on %s\n", r.Volume, would(c, "is back", "would be back"), strings.Join(r.Members, ", "), r.Image.Path, r.Image.Server)
	warn(w, r.Warnings...)
}

// recoverAll recovers every unreachable volume whose image was found on a disk. It continues past failures, and returns
// the first error.
func recoverAll(c *cli.Context, a *client.Client, q client.RecoverRequest) (err error) {
	st, err := askOnce(c, a.ClusterStatus, "")
	if err != nil {
		return err
	}
	found := foundImages(st.Servers)
	done := []client.RecoverReport{}
	fail := func(volume string, failure error) {
		if err == nil {
			err = fmt.Errorf("%s: %w", volume, failure)
		} else {
			fmt.Fprintf(c.App.ErrWriter, "%s: %v\n", volume, failure)
		}
	}
	changed := false
	var last error // the error of the latest Recover request
	for _, v := range st.ClusterVolumes {
		if !slices.ContainsFunc(found, func(f client.FoundImage) bool { return f.UUID == v.UUID }) || v.State == client.StateHealthy || v.State == client.StateDegraded {
			continue
		}
		var r client.RecoverReport
		var failure error = &client.CommandError{Code: client.CodeRefused, Text: fmt.Sprintf("%s is %s, and a server still has it, so --all leaves it alone", v.Name, v.State), Next: "blockrepl status " + v.Name}
		if fault.Is[*client.NoAnswerError](last) {
			failure = errors.New("the recovery was not tried, since the server does not answer")
		} else if v.State == client.StateUnreachable {
			q.Volume = v.Name
			r, failure = askOnce(c, a.Recover, q)
			last = failure
			changed = changed || !client.IsRefusal(failure)
		}
		switch {
		case failure != nil:
			fail(v.Name, failure)
		case !c.Bool("json"):
			printRecovered(c, c.App.Writer, &r)
			fallthrough
		default:
			done = append(done, r)
		}
	}
	for _, f := range givenUp(&st, found) {
		fail(f.Volume, &client.CommandError{Code: client.CodeRefused,
			Text: f.Volume + " was given up, by an operator or by a recovery that was interrupted, so --all leaves it alone",
			Next: "to bring it back: blockrepl volume recover " + f.Volume + "; to delete its data for good: " + discardCommands(found, f.UUID)})
	}
	if err == nil && len(done) == 0 && (st.Capacity == nil || st.Incomplete != "") { // a status that is limited to projects has no disks
		return &client.CommandError{Code: client.CodeRefused,
			Text: "cannot know which volumes have an image: " + cmp.Or(st.Incomplete, "only an admin sees the servers' disks")}
	}
	if changed && !c.Bool("dry-run") {
		err = afterChange(err)
	}
	switch {
	case c.Bool("json"):
		return errors.Join(err, term.PrintJSON(c.App.Writer, done))
	case len(done) > 0:
		fmt.Fprintln(c.App.Writer, afterRecovery)
	case err == nil:
		fmt.Fprintln(c.App.Writer, "no unreachable volume has an image; `"+finding.Run("status").Text+"` says what the others need")
	}
	return err
}

// givenUp returns one found image of each volume that was given up, and whose name no volume has now. A recovery that
// is interrupted leaves such an image, and so does an operator who no longer wants the volume.
func givenUp(st *client.ClusterStatus, found []client.FoundImage) (list []client.FoundImage) {
	for _, f := range found {
		listed := slices.ContainsFunc(list, func(other client.FoundImage) bool { return other.UUID == f.UUID })
		if f.Fate == client.FateGivenUp && st.ClusterVolume(f.Volume) == nil && !listed {
			list = append(list, f)
		}
	}
	return list
}

// discardCommands returns the commands that delete all found images of a volume that was given up.
func discardCommands(found []client.FoundImage, uuid string) string {
	var commands []string
	for _, f := range found {
		if f.UUID == uuid {
			commands = append(commands, "blockrepl disk discard "+units.ShellWord(f.Path)+" --accept-loss")
		}
	}
	return strings.Join(commands, " && ")
}
