package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/urfave/cli/v2"
)

func init() { register("", 70, eventsCommand) }

func eventsCommand() *cli.Command {
	return &cli.Command{
		Name:      "events",
		Usage:     "show what happened to volumes and servers",
		UsageText: "blockrepl events [VOLUME] [--watch] [--since TIME] [--admin ADDR] [--json]",
		Description: `Prints a line for each event, the oldest first: a new master and the reason, a server that left
the in-sync set or came back, a full disk, a finding of verify. Each server keeps its newest
events, also over a restart. The command reads those of all servers, whichever is asked, and
prints an event once even if several saw it. --server ID reads only that server's log. What
happens to many volumes for one reason is one line, which names them.

--since takes a time that has passed, such as 90m or 24h, or a date and time of this host:
"2026-01-31", "2026-01-31 15:04", 15:04.

--json prints one object a line, and a separate object for each volume. Scripts should test
"kind"; docs/reference/events.md lists the kinds.

EXAMPLES:
   blockrepl events vol0 --since 2h
   blockrepl events --watch
   blockrepl events --json | jq -r 'select(.kind == "master") | .args.master'

EXIT STATUS:
   0 done   1 an error, or no such volume   2 wrong usage   6 the server does not answer`,
		Flags: adminFlags(
			&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "continue with what happens, until interrupted; begins with the last 10 events unless --since is given"},
			&cli.StringFlag{Name: "since", Usage: "begin at `TIME`"},
		),
		Action: adminAction(optionalVolume, events),
	}
}

const (
	// watchEvery is the poll interval of --watch.
	watchEvery = time.Second
	// watchBacklog is the number of past events that --watch starts with.
	watchBacklog = 10
	// watchBufferedPolls bounds how many consecutive non-empty polls are buffered so that events of many volumes can
	// be merged.
	watchBufferedPolls = 5
)

func events(c *cli.Context, a *client.Client) error {
	since, err := parseSince(c.String("since"), time.Now())
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	p := eventPrinter{c: c}
	r := a.ReadEvents(client.EventQuery{Volume: c.Args().First(), Since: since})
	next := func() ([]client.StateChange, error) {
		ctx, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
		defer cancel()
		list, silent, err := r.Next(ctx)
		if err == nil {
			p.silent(silent)
		}
		return list, err
	}
	list, err := next()
	// Check only now that the volume exists, because a removed volume still has events.
	if err == nil && len(list) == 0 && c.Args().Present() {
		_, err = askStatus(ctx, c, a, false)
	}
	if err != nil {
		return err
	}
	list = p.gathered(list)
	if !c.Bool("watch") {
		return p.print(list)
	}
	if n := len(list) - watchBacklog; n > 0 && since.IsZero() {
		list = list[n:]
	}
	if err := p.print(list); err != nil {
		return err
	}
	away := false // the last poll failed, and the error was printed
	var held []client.StateChange
	for turns := 0; clock.Sleep(ctx, watchEvery); turns++ {
		list, err = next()
		if err != nil && !away && ctx.Err() == nil {
			invocationOf(c).report(err)
		}
		away = err != nil
		held = append(held, list...)
		if len(list) > 0 && turns < watchBufferedPolls && !c.Bool("json") {
			continue
		}
		if err := p.print(p.gathered(held)); err != nil {
			return err
		}
		held = nil
		turns = 0
	}
	return p.print(p.gathered(held))
}

// eventPrinter prints events as JSON, or in columns that only ever widen.
type eventPrinter struct {
	c              *cli.Context
	server, volume int
	reported       map[string]string // the last printed error of each unreachable server
}

// gathered returns list with the events that are the same for many volumes merged into one. With --json it returns list
// unchanged.
func (p *eventPrinter) gathered(list []client.StateChange) []client.StateChange {
	if p.c.Bool("json") {
		return list
	}
	return wording.Gather(list)
}

func (p *eventPrinter) print(list []client.StateChange) error {
	for i := range list {
		p.server = max(p.server, len(list[i].Server))
		p.volume = max(p.volume, len(list[i].Volume), 1)
	}
	for i := range list {
		if err := p.line(p.c.App.Writer, &list[i]); err != nil {
			return err
		}
	}
	return nil
}

func (p *eventPrinter) line(w io.Writer, e *client.StateChange) error {
	if p.c.Bool("json") {
		return term.PrintJSONLine(w, e)
	}
	volume := cmp.Or(e.Volume, "-")
	text := strings.Join(strings.Fields(e.Text), " ")
	if e.Actor != "" && e.Kind != client.EventTakeover { // the text of a takeover names the client
		text += " (by " + plain.Text(e.Actor) + ")"
	}
	if n := e.Args["unlogged"]; n != "" {
		text += " (" + n + " before it are left out)"
	}
	if e.Warn && term.UseColour(w) {
		text = term.Paint(text, term.Yellow)
	}
	_, err := fmt.Fprintf(w, "%s  %-*s  %-*s  %s\n", client.FormatTime(e.Time), p.server, e.Server, p.volume, volume, text)
	return err
}

// silent warns about the servers whose events could not be read. now maps each such server to the reason, which is
// printed only when it changes.
func (p *eventPrinter) silent(now map[string]string) {
	for _, server := range slices.Sorted(maps.Keys(now)) {
		if p.reported[server] != now[server] {
			fmt.Fprintf(p.c.App.ErrWriter, "blockrepl: events of server %s are missing: %s\n", server, now[server])
		}
	}
	p.reported = now
}
