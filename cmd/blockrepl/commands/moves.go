package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/urfave/cli/v2"
)

// This file has the plan and progress output that drain, heal and balance --move-copies share.

// stuckPolls is how many polls in a row may find no move that can proceed before a command stops waiting. It allows for
// a failover, which blocks moves for a few seconds.
const stuckPolls = 10

func noWaitFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-wait", Usage: "start the moves and return at once"}
}

// askOnce sends one request, bounded by --timeout.
func askOnce[Request, Report any](c *cli.Context, ask func(context.Context, Request) (Report, error), q Request) (Report, error) {
	return askUntil(c.Context, c, ask, q)
}

// askUntil is askOnce for a request that also ends with ctx.
func askUntil[Request, Report any](ctx context.Context, c *cli.Context, ask func(context.Context, Request) (Report, error), q Request) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
	defer cancel()
	return ask(ctx, q)
}

// printPlan prints moves that have not started. It fails if one is blocked.
func printPlan(c *cli.Context, r *client.MoveReport) error {
	w := c.App.Writer
	if c.Bool("json") {
		return cmp.Or(term.PrintJSON(w, r), blockedError(r.Moves))
	}
	var count uint64
	var bytes int64
	for _, m := range r.Moves {
		fmt.Fprintln(w, moveText(&m))
		if m.State != client.MoveBlocked {
			count++
			bytes += m.DataBytes
		}
	}
	if len(r.Silent) > 0 {
		fmt.Fprintf(w, "no answer from %s; the volumes led there are missing from this list\n", strings.Join(r.Silent, " "))
	}
	if len(r.Moves) == 0 {
		fmt.Fprintln(w, "nothing to move")
	} else if count > 0 {
		fmt.Fprintf(w, "%s, %s to copy\n", term.Count(count, "move"), units.Bytes(bytes))
	}
	if slices.ContainsFunc(r.Moves, hasOpenDestination) {
		fmt.Fprintln(w, "a master chooses the destination when its move begins, and may take another server that fits")
	}
	return blockedError(r.Moves)
}

// hasOpenDestination reports whether a planned move's destination is tentative, because the master chooses it only when
// the move begins.
func hasOpenDestination(m client.CopyMove) bool {
	from, _, _ := strings.Cut(m.From, "/")
	to, _, _ := strings.Cut(m.To, "/")
	return m.State == client.MovePlanned && from != to && (m.Cause == roster.Drain.String() || m.Cause == roster.Heal.String())
}

func moveText(m *client.CopyMove) string {
	from := path.Join(m.From, m.FromDisk)
	to := path.Join(m.To, m.ToDisk)
	if m.State == client.MoveBlocked || m.To == "" {
		return fmt.Sprintf("%s: still on %s: %s", m.Volume, from, m.Reason)
	}
	return fmt.Sprintf("%s: %s -> %s, %s", m.Volume, from, to, units.Bytes(m.DataBytes))
}

func blockedError(moves []client.CopyMove) error {
	n := uint64(0)
	next := ""
	for _, m := range moves {
		if m.State == client.MoveBlocked {
			n++
			next = cmp.Or(next, m.Next)
		}
	}
	if n == 0 {
		return nil
	}
	return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s cannot move", term.Count(n, "volume")),
		Next: cmp.Or(next, "remove the obstacle, then repeat the command")}
}

// followMoves polls until the selected moves of copies are done or stay blocked, and shows their progress on a
// terminal. from, unless it is "", names the server or SERVER/DISK that is being emptied. followMoves returns the moves
// that are left.
func followMoves(c *cli.Context, a *client.Client, from string, selected func(*client.CopyMove) bool) (r client.MoveReport, err error) {
	p := moveProgress{w: term.Remarks(c.App.ErrWriter), began: time.Now()}
	defer p.erase()
	for stuck := 0; stuck < stuckPolls; {
		if !clock.Sleep(c.Context, progressEvery) { // sleep first, because the masters need a moment to act on the command
			return r, afterChange(c.Context.Err())
		}
		if r, err = askOnce(c, a.CopyMoves, from); err != nil {
			return r, afterChange(err)
		}
		r.Moves = slices.DeleteFunc(r.Moves, func(m client.CopyMove) bool { return !selected(&m) })
		if len(r.Moves) == 0 && len(r.Silent) == 0 {
			return r, nil
		}
		stuck++
		if slices.ContainsFunc(r.Moves, func(m client.CopyMove) bool { return m.State != client.MoveBlocked }) {
			stuck = 0
		}
		p.show(r.Moves)
	}
	p.erase()
	for i := range r.Moves {
		fmt.Fprintln(c.App.ErrWriter, moveText(&r.Moves[i]))
	}
	return r, afterMoves(cmp.Or(blockedError(r.Moves), fmt.Errorf("no answer from %s, so moves may be left that this command cannot see", strings.Join(r.Silent, " "))))
}

// moveProgress shows the progress of moving copies on one terminal line, which it rewrites.
type moveProgress struct {
	w     io.Writer
	began time.Time
	most  int64 // the most bytes left at any poll; the baseline for estimating the time left
}

// moveOverhead is the fixed cost of moving a copy, for the estimate of the time left. It is given as the bytes that
// could be copied in that time.
const moveOverhead = 64 << 20

func (p *moveProgress) show(moves []client.CopyMove) {
	var bytes, running, work int64
	var left time.Duration
	for _, m := range moves {
		bytes += m.DataBytes
		if m.State != client.MoveBlocked {
			work += m.DataBytes + moveOverhead
		}
		if m.State == client.MoveRunning {
			running++
			left = max(left, time.Duration(m.LeftSeconds)*time.Second)
		}
	}
	bound := "at least"
	p.most = max(p.most, work)
	if running == int64(len(moves)) {
		bound = "about"
	} else if work < p.most {
		bound = "about"
		left = max(left, time.Duration(float64(time.Since(p.began))*float64(work)/float64(p.most-work)))
	}
	text := fmt.Sprintf("%s to go (%s), %d moving", term.Count(uint64(len(moves)), "volume"), units.Bytes(bytes), running)
	if left >= time.Second {
		text += fmt.Sprintf(", %s %s left", bound, term.HumanDuration(left.Round(time.Second)))
	}
	fmt.Fprint(p.w, eraseLine+text)
}

func (p *moveProgress) erase() { fmt.Fprint(p.w, eraseLine) }

// conclude prints the report with --json, and otherwise text if the command succeeded. It returns err.
func conclude(c *cli.Context, report any, text string, err error) error {
	if c.Bool("json") {
		return cmp.Or(err, term.PrintJSON(c.App.Writer, report))
	}
	if err == nil {
		fmt.Fprintln(c.App.Writer, text)
	}
	return err
}
