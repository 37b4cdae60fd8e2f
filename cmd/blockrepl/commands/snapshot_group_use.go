package commands

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

// Comes from: snapshot rollback, volume clone and backup restore with several volumes. Does: checks all volumes by dry runs, and then
// changes one after the other. Goes to: the operation on each volume, which keeps its own guards.

// groupUse is a command on the volumes of one group snapshot.
type groupUse[Report any] struct {
	volumes  []string
	words    [][]string // the arguments that concern each volume
	flags    []string   // what a command that names the volumes needs to do the same
	separate bool       // a command takes the words of only one volume
	// run performs the command on one volume. plan is the report of its dry run, or nil to ask for that dry run.
	run      func(ctx context.Context, i int, plan *Report) (Report, error)
	snapshot func(i int, plan *Report) *client.Snapshot
	show     func(w io.Writer, r *Report, dryRun bool)
	confirm  func(plans []Report) error // may be nil
}

func (g *groupUse[Report]) perform(c *cli.Context) error {
	for i, volume := range g.volumes {
		if slices.Contains(g.volumes[:i], volume) {
			return term.Usagef("%s: volume %s is named twice", commandName(c), volume)
		}
	}
	ctx, cancel := untilTimeout(c)
	plans, err := g.check(ctx)
	cancel() // so that Ctrl-C ends the question
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return output(c, plans, func(w io.Writer) { g.showPlans(w, plans) })
	}
	if g.confirm != nil {
		if err := g.confirm(plans); err != nil {
			return err
		}
	}
	change := func(ctx context.Context, plans []Report) ([]Report, error) { return g.change(ctx, c, plans) }
	return clusterCommand(c, change, plans, func(io.Writer, *[]Report) {})
}

// check returns the reports of all dry runs. Only the snapshots of one group have exactly the same time.
func (g *groupUse[Report]) check(ctx context.Context) ([]Report, error) {
	plans := make([]Report, len(g.volumes))
	for i, volume := range g.volumes {
		var err error
		if plans[i], err = g.run(ctx, i, nil); err != nil {
			f := asFailure(err)
			return nil, &term.Failure{Code: f.Code, Err: fmt.Errorf("%s: %w; no volume was changed", volume, f.Err), Next: f.Next}
		}
		if b := g.snapshot(i, &plans[i]); !client.ValidSnapshot(b.Name) || !b.Time.Equal(g.snapshot(0, &plans[0]).Time) {
			return nil, &term.Failure{Code: term.ExitRefused, Next: "if the volumes need not be consistent with each other, type one command for each",
				Err: fmt.Errorf("%s are not named by a snapshot that one command took of them all; no volume was changed", strings.Join(g.volumes, ", "))}
		}
	}
	return plans, nil
}

func (g *groupUse[Report]) showPlans(w io.Writer, plans []Report) {
	for i := range plans {
		g.show(w, &plans[i], true)
	}
}

// change stops at the first error. It prints each result at once, because the user needs it after such an error too.
func (g *groupUse[Report]) change(ctx context.Context, c *cli.Context, plans []Report) (done []Report, _ error) {
	for i := range plans {
		r, err := g.run(ctx, i, &plans[i])
		if err != nil && i == 0 && client.IsRefusal(err) {
			return nil, err
		}
		if err != nil {
			f := asFailure(err)
			rest := g.commandsFrom(c, i)
			return nil, &client.CommandError{Code: client.CodeIncomplete, Text: fmt.Sprintf("%d of %d volumes are done; %s: %v", i, len(plans), g.volumes[i], f.Err),
				Next: strings.TrimPrefix(fmt.Sprintf("%s; for the remaining volumes, type this with the same options: %v", f.Next, rest), "; ")}
		}
		if !c.Bool("json") {
			g.show(c.App.Writer, &r, false)
		}
		done = append(done, r)
	}
	return done, nil
}

// commandsFrom returns the command line that continues with volume i.
func (g *groupUse[Report]) commandsFrom(c *cli.Context, i int) string {
	arguments := g.words[i:]
	if !g.separate {
		arguments = [][]string{slices.Concat(arguments...)}
	}
	var lines []string
	for _, words := range arguments {
		lines = append(lines, finding.Run(commandName(c), slices.Concat(words, g.flags)...).Text)
	}
	return strings.Join(lines, " && ")
}
