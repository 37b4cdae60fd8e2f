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

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("server", 90, balanceCommand) }

func balanceCommand() *cli.Command {
	return &cli.Command{
		Name:      "balance",
		Usage:     "spread the masters or the copies of volumes over the servers",
		UsageText: "blockrepl server balance [--move-copies] [--dry-run] [--admin ADDR] [--json]",
		Description: `Moves masters until each server leads about as many volumes as the others. Each volume
counts the same. A master hands over gracefully, one volume after the other; nothing is lost,
and clients wait a few milliseconds. It stops at the first error; what has moved stays.

A volume that is not healthy keeps its master, and only a server in sync becomes a master. A
master that follows its writer ("blockrepl volume set") stays too. Any server can be asked.

With balance = "auto" in the configuration of the servers they do so by themselves, once a
server has returned and all volumes are healthy again.

With --move-copies the command moves data instead. It first moves members that violate their
volume's option tags or apart, or that share a zone needlessly. Then it moves copies from the
fullest disks to the emptiest. A copy at which clients are attached stays on its server. Each run
moves a copy at most once, and at most one member of a volume to another server. The servers
carry on if you interrupt the command.

EXAMPLES:
   blockrepl server balance --move-copies --dry-run
   blockrepl server balance --dry-run
   blockrepl server balance

EXIT STATUS:
   0 done, or nothing to do   1 an error   3 a server refused a move, the message says why
   6 the server does not answer`,
		Flags: adminFlags(dryRunFlag(),
			&cli.BoolFlag{Name: "move-copies", Usage: "move copies instead of masters"}, noWaitFlag()),
		Action: adminAction(noArguments, func(c *cli.Context, a *client.Client) error {
			if c.Bool("move-copies") {
				return balanceCopies(c, a)
			}
			if c.Bool("no-wait") {
				return term.Usagef("server balance: --no-wait needs --move-copies")
			}
			return spreadMasters(c, a)
		}),
	}
}

// balanceReport is the output of `server balance --json`.
type balanceReport struct {
	Moves []doneMove     `json:"moves"`
	Leads map[string]int `json:"leads"` // volumes led by each server after the moves
}

type doneMove struct {
	client.Move
	Done   bool  `json:"done"`
	TookMS int64 `json:"took_ms"` // duration of the move's request; clients waited for only a part of it
}

func spreadMasters(c *cli.Context, a *client.Client) error {
	a.Passed = nil // each move already prints its destination
	ctx, stop := interruptible(c)
	defer stop()
	st, err := askUntil(ctx, c, a.ClusterStatus, "")
	if err != nil {
		return err
	}
	r := balanceReport{Moves: []doneMove{}, Leads: balance.Leads(&st)}
	for _, m := range balance.Moves(&st) {
		began := time.Now()
		if !c.Bool("dry-run") {
			ctx, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
			err = a.Move(ctx, m)
			cancel()
			if err != nil {
				break
			}
		}
		r.Leads[m.From]--
		r.Leads[m.To]++
		r.Moves = append(r.Moves, doneMove{Move: m, Done: !c.Bool("dry-run"), TookMS: time.Since(began).Milliseconds()})
		if !c.Bool("json") {
			fmt.Fprintf(c.App.Writer, "%s: %s -> %s\n", m.Volume, m.From, m.To)
		}
	}
	if len(r.Moves) > 0 { // some masters have moved; a dry run cannot fail here
		err = afterMoves(err)
	}
	return cmp.Or(output(c, r, func(w io.Writer) { showLeads(w, &st, &r, c.Bool("dry-run")) }), err)
}

// showLeads prints how many volumes each server leads, and why some were not moved.
func showLeads(w io.Writer, st *client.ClusterStatus, r *balanceReport, dryRun bool) {
	for _, s := range st.Servers {
		if !s.Answers {
			fmt.Fprintf(w, "server %s does not answer, so no volume moves there\n", s.Server)
		}
	}
	staying := map[string][]string{} // volumes whose master does not move, by reason
	for i := range st.ClusterVolumes {
		if v := &st.ClusterVolumes[i]; v.State != client.StateHealthy {
			fmt.Fprintf(w, "%s is %s, so it stays where it is: only the masters of healthy volumes are moved\n", v.Name, v.State)
		} else if v.MasterStays != "" {
			staying[v.MasterStays] = append(staying[v.MasterStays], v.Name)
		}
	}
	for _, why := range slices.Sorted(maps.Keys(staying)) {
		names := staying[why]
		fmt.Fprintf(w, "%s stays where it is: %s", names[0], why)
		if len(names) > 1 {
			fmt.Fprintf(w, " (and %d more like it)", len(names)-1)
		}
		fmt.Fprintln(w)
	}
	var leads []string
	for _, server := range slices.Sorted(maps.Keys(r.Leads)) {
		leads = append(leads, fmt.Sprintf("%s %d", server, r.Leads[server]))
	}
	text := "volumes that each server leads: "
	switch {
	case len(r.Moves) == 0:
		text = "nothing to move; " + text
	case dryRun:
		text = "volumes that each server would lead: "
	}
	fmt.Fprintln(w, text+strings.Join(leads, ", "))
}

func balanceCopies(c *cli.Context, a *client.Client) error {
	plan, err := askOnce(c, a.Level, client.LevelRequest{DryRun: c.Bool("dry-run")})
	// A move was refused after earlier ones had started.
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeIncomplete {
		return &term.Failure{Code: term.ExitRefused, Err: &client.CommandError{Text: e.Text, Code: e.Code}, Next: e.Next}
	}
	if err != nil {
		return err
	}
	if err := printPlan(c, &plan); err != nil || c.Bool("dry-run") || c.Bool("no-wait") || len(plan.Moves) == 0 {
		return err
	}
	return afterMoves(awaitBalancedCopies(c, a, &plan))
}

// awaitBalancedCopies waits for the moves that `server balance --move-copies` has started. It fails if a copy has not
// moved.
func awaitBalancedCopies(c *cli.Context, a *client.Client, plan *client.MoveReport) error {
	if _, err := followMoves(c, a, "", func(m *client.CopyMove) bool { return m.Cause == "balance" }); err != nil {
		return err
	}
	st, err := askOnce(c, a.ClusterStatus, "")
	if err != nil {
		return err
	}
	var again client.MoveReport // a new plan lists the moves between disks that have failed
	if slices.ContainsFunc(plan.Moves, func(m client.CopyMove) bool { return m.From == m.To }) {
		if again, err = askOnce(c, a.Level, client.LevelRequest{DryRun: true}); err != nil {
			return err
		}
	}
	left := slices.DeleteFunc(plan.Moves, func(m client.CopyMove) bool {
		v := st.ClusterVolume(m.Volume)
		if m.From == m.To {
			return v == nil || !slices.ContainsFunc(again.Moves, func(o client.CopyMove) bool {
				return o.Volume == m.Volume && o.From == m.From && o.FromDisk == m.FromDisk
			})
		}
		return v == nil || !slices.ContainsFunc(v.Roster, func(o client.MemberStatus) bool { return o.Server == m.From })
	})
	if len(left) > 0 {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s did not move, such as %s", term.Count(uint64(len(left)), "volume"), left[0].Volume),
			Next: "see `" + finding.Run("events").Text + "`, then repeat the command"}
	}
	if !c.Bool("json") {
		fmt.Fprintln(c.App.Writer, "all moves are done")
	}
	return nil
}
