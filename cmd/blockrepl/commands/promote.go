package commands

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 140, promoteCommand) }

func promoteCommand() *cli.Command {
	return &cli.Command{
		Name:      "promote",
		Usage:     "make a server the master of a volume",
		UsageText: "blockrepl volume promote VOLUME [--admin ADDR] [--dry-run] [--old-master-dead] [--accept-loss] [--accept-damage]",
		Description: `Asks the server at --admin to become the master of VOLUME. Look first with --dry-run: it
changes nothing, and prints the servers that answer, the last number that each holds, and
the writes that could be missing.

If the old master answers, it finishes its work and steps down. Nothing is lost, and
clients wait for some milliseconds. If it does not answer, the server takes over if it can
verify that it holds every completed write. Otherwise it asks you to assert what it cannot
see:

   --old-master-dead   the old master is off, or cut off from clients and servers, and no
                       other server has taken over, as one may by itself with
                       on_degraded = majority. Check both.
   --accept-loss       continue although completed writes may be missing here. The report
                       says how many seconds of writes, and which records, may be missing.

A server on which "blockrepl volume scrub" has found a difference is refused, because clients and
new copies would get its bytes. Repair that copy first, or add --accept-damage.

If the server is the master already, nothing changes. The command succeeds if clients are
served, and otherwise says what writes wait for.

A volume that follows its writer keeps this master until the writer moves to another server,
or you set follow again.

Servers that did not answer leave the in-sync set. The answer names them: do not promote
them before they are in sync again.

The old master returns as a slave. Records that only it had are set aside (quarantined),
never applied and never dropped: see "blockrepl journal list".

EXAMPLES:
   blockrepl volume promote vol0 --admin 127.0.0.1:10821 --dry-run
   blockrepl volume promote vol0 --admin 127.0.0.1:10821 --old-master-dead

EXIT STATUS:
   0 it is master now, or was already (or could be, with --dry-run)
   1 an error   3 refused, the message names the flag or what is to be done
   5 split brain, see "blockrepl volume resolve"   6 the server does not answer`,
		Flags: adminFlags(
			dryRunFlag(),
			&cli.BoolFlag{Name: "old-master-dead", Usage: "assert that the old master is off, and that no other server has taken over"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "continue although completed writes may be missing"},
			&cli.BoolFlag{Name: "accept-damage", Usage: "continue although a scrub found a difference in this server's image"},
		),
		Action: adminAction(oneVolume, promote),
	}
}

func promote(c *cli.Context, a *client.Client) error {
	volume := c.Args().First()
	request := client.PromoteRequest{
		DryRun:        c.Bool("dry-run"),
		OldMasterDead: c.Bool("old-master-dead"),
		AcceptLoss:    c.Bool("accept-loss"),
		AcceptDamage:  c.Bool("accept-damage"),
	}
	r, err := carryOut(c, a.Promote, volume, request, func(w io.Writer, r *client.PromoteReport) {
		showPromote(w, r, request.DryRun)
		showInSync(w, r.InSync, r.Warning)
	})
	if err != nil || r.Allowed {
		return err
	}
	code := term.ExitRefused
	if r.Split {
		code = term.ExitSplitBrain
	}
	refused := &client.CommandError{Text: fmt.Sprintf("promote %s on %s: %s", volume, r.Candidate, r.Reason), Code: errorCodes[code], Cause: r.Cause}
	return &term.Failure{Code: code, Err: refused, Next: retryHint(c, r)}
}

// retryHint returns the advice after a refused promotion: the promote command with the flags that the server requires,
// and the condition under which running it is safe.
func retryHint(c *cli.Context, r *client.PromoteReport) string {
	if r.Needs == "" {
		return ""
	}
	next := "only if no server that was in sync will ever come back, since completed writes may be lost: "
	if r.Needs == "--old-master-dead" {
		next = "if the old master is off, or answers and no longer leads, and no other server has taken over (else two masters continue, and you lose the writes of one): "
	}
	if r.Needs == "--accept-damage" {
		next = "only if status shows no other server in sync that answers: "
	}
	next += "blockrepl volume promote " + r.Volume + " " + r.Needs
	for _, flag := range []string{"old-master-dead", "accept-loss", "accept-damage"} {
		if c.Bool(flag) && (flag == "accept-damage" || r.Needs == "--accept-damage") {
			next += " --" + flag
		}
	}
	for _, flag := range []string{"admin", "host", "certificates", "server"} {
		if c.IsSet(flag) {
			next += " --" + flag + " " + c.String(flag)
		}
	}
	return next
}

// showPromote prints the table of servers, the possible loss, and the outcome.
func showPromote(w io.Writer, r *client.PromoteReport, dryRun bool) {
	t := term.NewTable(w)
	t.Row("SERVER", "ANSWERS", "ROLE", "EPOCH", "LAST", "IN SYNC")
	for _, s := range r.Servers {
		if !s.Answers {
			t.Row(s.Server, "no", "", "", "", yesNo(s.InSync))
			continue
		}
		t.Row(s.Server, "yes", s.Role, s.Epoch, fmt.Sprint(s.Last), yesNo(s.InSync))
	}
	t.Flush()
	if text := missingText(r); text != "" {
		fmt.Fprintf(w, "could be missing on %s: %s\n", r.Candidate, text)
	}
	switch {
	case !r.Allowed: // the caller reports the refusal
	case r.Already:
		fmt.Fprintf(w, "%s is master of %s already, epoch %s\n", r.Candidate, r.Volume, r.Epoch)
	case dryRun && r.Graceful:
		fmt.Fprintf(w, "%s would become master of %s; the old master steps down, and nothing is lost\n", r.Candidate, r.Volume)
	case dryRun:
		fmt.Fprintf(w, "%s would take over %s\n", r.Candidate, r.Volume)
	default:
		fmt.Fprintf(w, "%s is master of %s, epoch %s\n", r.Candidate, r.Volume, r.Epoch)
	}
}

// showInSync prints the new in-sync set and the servers that must not be promoted. The operator gets no other
// warning at this point.
func showInSync(w io.Writer, inSync []string, warning string) {
	if len(inSync) > 0 {
		fmt.Fprintf(w, "in sync: %s\n", strings.Join(inSync, " "))
	}
	warn(w, warning)
}

// missingText describes the writes that the promotion could lose, or returns "".
func missingText(r *client.PromoteReport) string {
	var parts []string
	if r.MissesAnyAge() {
		parts = append(parts, "writes of any age, because this server cannot tell when it was last up to date")
	} else if r.MissingSeconds > 0 {
		parts = append(parts, "what was written in the last "+term.HumanDuration(time.Duration(r.MissingSeconds*float64(time.Second))))
	}
	if r.MissingFirst != 0 {
		known := fmt.Sprintf("%s, %d to %d", term.Count(r.MissingLast-r.MissingFirst+1, "record"), r.MissingFirst, r.MissingLast)
		if r.MissingBytes > 0 {
			known = "about " + units.Bytes(r.MissingBytes) + " in " + known
		}
		parts = append(parts, known)
	}
	return strings.Join(parts, "; known so far: ")
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
