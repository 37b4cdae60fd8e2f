package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 130, scrubCommand) }

func scrubCommand() *cli.Command {
	return &cli.Command{
		Name:      "scrub",
		Usage:     "check and repair all copies of a volume now",
		UsageText: "blockrepl volume scrub VOLUME|--all [--admin ADDR] [--repair] [--winner SERVER] [--accept SERVER]",
		Description: `Scrubs a volume now, while clients keep working; the servers also do so once in scrub_every.
Each copy reads all its data and checks it against its checksums, and then the copies are
compared. A block that a checksum or a majority shows to be wrong is repaired from another
copy. The answer names the copies that were wrong. Any server takes the command.

Where copies differ without a majority, nothing is overwritten until you choose: check the
files through each server, and name the intact one with --repair --winner SERVER. On the slave
of a volume with two copies, --repair alone chooses the master, except with --all.

If you changed a stopped server's image on purpose, start the server and type --accept SERVER
before a client attaches. That writes your changes to all copies. A read before that would treat
your changes as damage, and undo them.

--dry-run reads no data. It checks the options, and names the copies that would take part.

EXAMPLES:
   blockrepl volume scrub vol0
   blockrepl volume scrub --all --repair
   blockrepl volume scrub vol0 --repair --winner b

EXIT STATUS:
   0 all copies were checked and were right, or with --repair are right now
   4 a copy was not checked, or was wrong, or with --repair still is
   1 an error   3 refused   6 the server does not answer`,
		Flags: withTimeout(adminFlags(
			&cli.BoolFlag{Name: "all", Usage: "scrub every volume of the cluster, one after the other"},
			&cli.BoolFlag{Name: "repair", Usage: "exit with 0 if all damage was repaired"},
			&cli.StringFlag{Name: "winner", Usage: "with --repair: the copy on `SERVER` is right where there is no majority"},
			&cli.StringFlag{Name: "accept", Usage: "the image on `SERVER` was changed on purpose, and replaces the others"},
			dryRunFlag(),
		), 24*time.Hour),
		Action: adminAction(anyArguments, verify),
	}
}

func verify(c *cli.Context, a *client.Client) error {
	least := 1
	if c.Bool("all") {
		least = 0
	}
	if err := cmdline.CheckArgs(c, least, least, "VOLUME or --all"); err != nil {
		return err
	}
	q := client.VerifyRequest{Repair: c.Bool("repair"), From: c.String("winner"), Accept: c.String("accept"), DryRun: c.Bool("dry-run")}
	if c.Bool("all") && q.From+q.Accept != "" {
		return &term.Failure{Code: term.ExitUsage, Err: errors.New("volume scrub: --winner and --accept need the name of one volume, not --all")}
	}
	if c.Bool("all") {
		return verifyAll(c, a, q)
	}
	r, err := carryOut(c, withProgress(c, a, a.Verify), c.Args().First(), q, func(w io.Writer, r *client.VerifyReport) { showScrub(w, r, q) })
	if err != nil {
		return err
	}
	return verifyFailure(r, q)
}

// verifyAll scrubs every volume, and continues past a volume that fails. Damage takes precedence over other failures in
// the exit status. --timeout applies to each volume separately.
func verifyAll(c *cli.Context, a *client.Client, q client.VerifyRequest) (err error) {
	ctx, stop := interruptible(c)
	defer stop()
	cluster, err := askUntil(ctx, c, a.ClusterStatus, "")
	if err != nil {
		return err
	}
	reports := []client.VerifyReport{}
	worst := error(nil)
	var bad []string
	changed := false // a copy was repaired, or may have been
	defer func() {
		if changed && !q.DryRun && err != nil && asFailure(err).Code != term.ExitUnhealthy {
			err = afterChange(err)
		}
	}()
	for _, v := range cluster.ClusterVolumes {
		one, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
		// Do not pass Repair on. On the slave of a volume with two copies, it would settle a difference in favor of the
		// master, and the operator must name the volume to choose that.
		r, err := withProgress(c, a, a.Verify)(one, v.Name, client.VerifyRequest{DryRun: q.DryRun})
		cancel()
		changed = changed || r.RepairedBytes > 0 || err != nil && codeOf(err) == client.CodeTimeout
		if ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
		if err != nil {
			fmt.Fprintf(c.App.ErrWriter, "%s: not verified: %v\n", v.Name, err)
			bad = append(bad, v.Name)
			worst = cmp.Or(worst, err)
			continue
		}
		reports = append(reports, r)
		if !c.Bool("json") {
			showScrub(c.App.Writer, &r, q)
		}
		if err := verifyFailure(&r, q); err != nil {
			bad = append(bad, v.Name)
			worst = err
		}
	}
	if c.Bool("json") {
		if err := term.PrintJSON(c.App.Writer, reports); err != nil {
			return err
		}
	}
	if len(bad) > 1 {
		return &term.Failure{Code: asFailure(worst).Code, Err: fmt.Errorf("volume scrub: %s were damaged or not verified", strings.Join(bad, ", ")), Next: "blockrepl status"}
	}
	return worst
}

// verifyFailure returns the error for a scrub's report, or nil if the report is clean. Without --repair even repaired
// damage is an error, so that a nightly job raises an alarm.
func verifyFailure(r *client.VerifyReport, q client.VerifyRequest) error {
	f := &term.Failure{Code: term.ExitUnhealthy}
	switch {
	case r.DifferentBytes == 0, r.Repaired && (q.Repair || q.Accept != ""):
		return uncheckedFailure(r)
	case r.Repaired:
		var wrong []string
		for _, c := range r.Copies {
			if c.WrongBytes > 0 {
				wrong = append(wrong, c.Server)
			}
		}
		f.Err = fmt.Errorf("volume scrub %s: the images differed, and are repaired", r.Volume)
		f.Next = "check the disk of " + strings.Join(wrong, " and ")
	default:
		f.Err = fmt.Errorf("volume scrub %s: %s", r.Volume, cmp.Or(r.Reason, "the images differ"))
		f.Next = cmp.Or(r.Next, finding.Run("status", r.Volume).Text)
	}
	return f
}

// uncheckedFailure returns an error if the scrub skipped a copy, because the copy was down or failed during the scrub.
func uncheckedFailure(r *client.VerifyReport) error {
	var unchecked []string
	for _, c := range r.Copies {
		if c.Skipped != "" {
			unchecked = append(unchecked, c.Server)
		}
	}
	if len(unchecked) == 0 {
		return nil
	}
	return &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("volume scrub %s: the data on %s was not checked", r.Volume, strings.Join(unchecked, " and ")),
		Next: fmt.Sprintf("`%v` shows why; scrub again once all copies are in sync", finding.Run("status", r.Volume))}
}

// showScrub prints the report of a scrub, or of its dry run.
func showScrub(w io.Writer, r *client.VerifyReport, q client.VerifyRequest) {
	if !q.DryRun {
		showVerify(w, r)
		return
	}
	fmt.Fprintf(w, "%s: %s would be checked, and repaired where a checksum or a majority decides\n", r.Volume, units.Bytes(r.ComparedBytes))
	for _, c := range r.Copies {
		switch {
		case c.Skipped != "":
			fmt.Fprintf(w, "  %s: would not be checked: %s\n", c.Server, c.Skipped)
		case c.Server == q.Accept:
			fmt.Fprintf(w, "  %s: the changes that were made directly to its image, outside blockrepl, would be written to all copies\n", c.Server)
		case c.Server == q.From:
			fmt.Fprintf(w, "  %s: would win where there is no majority for one version of a block\n", c.Server)
		default:
			fmt.Fprintf(w, "  %s: would be checked\n", c.Server)
		}
	}
}

func showVerify(w io.Writer, r *client.VerifyReport) {
	if r.AcceptedBytes > 0 {
		fmt.Fprintf(w, "%s: %s of changes on server %s were written to all copies\n", r.Volume, units.Bytes(r.AcceptedBytes), r.Server)
	}
	fmt.Fprintf(w, "%s: %s checked\n", r.Volume, units.Bytes(r.ComparedBytes))
	for _, c := range r.Copies {
		fmt.Fprintf(w, "  %s: %s\n", c.Server, copyOutcome(&c, r.Left))
		showExtents(w, c.Wrong)
	}
	if r.Left != nil && r.Left.UndecidedBytes > 0 {
		fmt.Fprintf(w, "  %s differ between the copies\n", units.Bytes(r.Left.UndecidedBytes))
		showExtents(w, r.Left.Different)
	}
}

func copyOutcome(c *client.VerifiedCopy, left *client.VerifyFinding) string {
	var parts []string
	switch {
	case c.WrongBytes > 0 && c.RepairedBytes == c.WrongBytes:
		parts = append(parts, units.Bytes(c.WrongBytes)+" were wrong, and are repaired: copied from another server")
	case c.WrongBytes > 0 && c.RepairedBytes == 0:
		parts = append(parts, units.Bytes(c.WrongBytes)+" are wrong, and could not be repaired")
	case c.WrongBytes > 0:
		parts = append(parts, fmt.Sprintf("%s were wrong, of which %s are repaired", units.Bytes(c.WrongBytes), units.Bytes(c.RepairedBytes)))
	case c.Skipped != "":
	case left != nil && left.UndecidedBytes > 0:
		parts = append(parts, "checked")
	default:
		parts = append(parts, "intact")
	}
	if c.Skipped != "" {
		parts = append(parts, "not checked: "+c.Skipped)
	}
	return strings.Join(parts, "; ")
}

func showExtents(w io.Writer, list []client.DifferentExtent) {
	for _, x := range list {
		fmt.Fprintf(w, "    %d bytes at %d\n", x.Length, x.Offset)
	}
}

// scrubText describes a copy's last scrub and its repairs.
func scrubText(s *client.ScrubStatus, size int64, now time.Time) string {
	text := "not scrubbed yet"
	if !s.Checked.IsZero() {
		text = "checked " + term.HumanDuration(max(0, now.Sub(s.Checked))) + " ago"
	}
	if s.DoneBytes > 0 {
		text += fmt.Sprintf(", scrub at %s of %s", units.Bytes(s.DoneBytes), units.Bytes(size))
	}
	if s.Unchecked {
		text += ", some blocks have no checksum yet"
	}
	return text + ", " + term.Count(s.RepairedBlocks, "block") + " repaired"
}
