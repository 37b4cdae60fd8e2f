package commands

import (
	"context"
	"errors"
	"fmt"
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

func init() { register("", 80, auditCommand) }

func auditCommand() *cli.Command {
	return &cli.Command{
		Name:      "audit",
		Usage:     "show who changed what, and who was refused",
		UsageText: "blockrepl audit [VOLUME] [--since TIME] [--project NAME] [--actor NAME] [--watch] [--json]",
		Description: `Prints a line for each command that changed something or was refused, the oldest first: its time,
the server that received it, the sender, the command and the outcome. Every server keeps a copy
of the whole trail. If a part may be missing, for example because a server is away, the command
says so on standard error, and ends with status 4. If the trail's bound has pushed out old
entries, use --since to ask for later ones only. A certificate for some projects shows only
their entries. VOLUME selects each volume that has or had that name, under all its names.

The outcome is done, refused, incomplete, running or unknown. It is unknown if the command timed
out, or if its server crashed meanwhile. Text after "for" is a plugin's own claim of what has
asked it.

--since and --until take a time that has passed, such as 90m or 24h, or a date and time of this
host: "2026-01-31", "2026-01-31 15:04", 15:04. A date in --until includes that day.

--json prints one object a line. --watch --json is for a log collector: it prints the whole
trail, and then each command when it ends. Each line has a "cursor". Start again with --after
and the cursor of the last line that was stored, at any server, to get every further entry
exactly once. With --last, the cursors begin at the newest of those entries.

EXAMPLES:
   blockrepl audit vol0 --since 24h
   blockrepl audit --actor eve --last 20
   blockrepl audit --json | jq 'select(.outcome == "refused")'

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused   4 a part may be missing (not with --watch)
   6 the server does not answer`,
		Flags: adminFlags(
			&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "continue with new entries, until interrupted"},
			&cli.StringFlag{Name: "since", Usage: "begin at `TIME`"},
			&cli.StringFlag{Name: "until", Usage: "end at `TIME`"},
			&cli.StringFlag{Name: "volume", Usage: "only the volume with this `NAME` or uuid; the same as the argument"},
			&cli.StringFlag{Name: "project", Usage: "only the project `NAME` and its volumes"},
			&cli.StringFlag{Name: "actor", Usage: "only the sender with this `NAME` or uid, or whose \"for\" contains it"},
			&cli.IntFlag{Name: "last", Usage: "only the newest `N` entries, at most 500", DefaultText: "all; 10 for --watch as text"},
			&cli.StringFlag{Name: "after", Usage: "continue behind the line that has this `CURSOR`"},
		),
		Action: adminAction(optionalVolume, showAudit),
	}
}

func auditQueryOf(c *cli.Context) (q client.AuditQuery, err error) {
	q = client.AuditQuery{Volume: c.String("volume"), Project: c.String("project"), Actor: c.String("actor"), After: c.String("after"), Last: c.Int("last")}
	if c.Args().Present() && q.Volume != "" {
		return q, term.Usagef("name the volume either as the argument or with --volume")
	}
	q.Volume += c.Args().First()
	if q.Since, q.Until, err = parseSpan(c.String("since"), c.String("until"), time.Now()); err != nil {
		return q, err
	}
	q.Cursors = c.Bool("json") && (c.Bool("watch") || q.After != "")
	switch {
	case c.IsSet("last") && (q.Last < 1 || q.Last > client.AuditPageMax):
		return q, term.Usagef("--last %d: want a number from 1 to %d", q.Last, client.AuditPageMax)
	case q.Last > 0 && q.After != "":
		return q, term.Usagef("--last cannot be combined with --after; use --since")
	case c.Bool("watch") && !q.Until.IsZero():
		return q, term.Usagef("--watch has no end, so it cannot be combined with --until")
	case c.Bool("watch") && !q.Cursors && q.Last == 0 && q.After == "" && q.Since.IsZero():
		q.Last = watchBacklog
	}
	return q, nil
}

func showAudit(c *cli.Context, a *client.Client) error {
	q, err := auditQueryOf(c)
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	r := &auditReader{c: c, admin: a, q: q}
	switch err := r.printNew(ctx); {
	case err != nil:
		return err
	case c.Bool("watch"):
		return r.watch(ctx)
	}
	return unhealthyIf(r.warned)
}

// refusedPollsMax is how many polls in a row a server may refuse before a watch ends. A server that restarts refuses
// for a moment, but one that does not accept the certificate refuses for ever.
const refusedPollsMax = 30

// watch prints new entries until ctx ends. It waits for a server that does not answer.
func (r *auditReader) watch(ctx context.Context) error {
	away := false // the last poll has failed, and the error was printed
	refused := 0
	for clock.Sleep(ctx, watchEvery) {
		err := r.printNew(ctx)
		if _, silent := errors.AsType[*client.NoAnswerError](err); err == nil || silent {
			refused = 0
		} else {
			refused++
		}
		if r.broken || client.IsPermanent(err) || refused == refusedPollsMax {
			return err
		}
		if err != nil && !away && ctx.Err() == nil {
			invocationOf(r.c).report(err)
		}
		away = err != nil
	}
	return nil
}

// auditReader prints the trail page by page.
type auditReader struct {
	c       *cli.Context
	admin   *client.Client
	q       client.AuditQuery
	missing []string // the last warnings, which are not repeated
	warned  bool     // any page had a warning
	broken  bool     // the output cannot be written

	serverWidth, actorWidth int
}

// printNew prints all entries behind the cursor. The cursor moves only over entries that have been printed.
func (r *auditReader) printNew(ctx context.Context) error {
	var list []client.AuditEntry
	for q, more := r.q, true; more; {
		asking, cancel := context.WithTimeout(ctx, r.c.Duration("timeout"))
		page, err := r.page(asking, q)
		cancel()
		if err != nil {
			return err
		}
		r.warn(page.Missing)
		list = append(list, page.Entries...)
		q.After = page.Cursor
		q.Last = 0
		more = page.More
		if more && !q.Cursors {
			continue // print all pages together, sorted by time
		}
		if !q.Cursors { // each cursor holds only in the order of the answer
			if !r.c.Bool("watch") {
				list = append(list, page.Unfinished...)
			}
			slices.SortStableFunc(list, func(a, b client.AuditEntry) int { return a.Time.Compare(b.Time) })
		}
		if err := r.print(list); err != nil {
			r.broken = true
			return err
		}
		list = nil
		r.q = q
	}
	return nil
}

// page asks for one page. The entries that q.Last selects are sorted by time, and no cursor lies between them. So only
// the newest gets one, that of the page.
func (r *auditReader) page(ctx context.Context, q client.AuditQuery) (client.AuditTrail, error) {
	backlog := q.Cursors && q.Last > 0
	if backlog {
		q.Cursors = false
	}
	page, err := r.admin.Audit(ctx, q)
	if n := len(page.Entries); backlog && n > 0 {
		page.Entries[n-1].Cursor = page.Cursor
	}
	return page, err
}

func (r *auditReader) warn(missing []string) {
	for _, text := range missing {
		if !slices.Contains(r.missing, text) {
			fmt.Fprintln(r.c.App.ErrWriter, "blockrepl: warning:", plain.Text(text))
		}
	}
	r.missing = missing
	r.warned = r.warned || len(missing) > 0
}

func (r *auditReader) print(list []client.AuditEntry) error {
	plain.Clean(&list)
	for i := range list {
		r.serverWidth = max(r.serverWidth, len(wording.AuditPlace(list[i])))
		r.actorWidth = min(max(r.actorWidth, len(senderText(list[i].Actor))), actorWidthMax)
	}
	for i := range list {
		var err error
		if e := &list[i]; r.c.Bool("json") {
			err = term.PrintJSONLine(r.c.App.Writer, e)
		} else {
			_, err = fmt.Fprintf(r.c.App.Writer, "%s  %-*s  %-*s  %s: %s\n", client.FormatTime(e.Time), r.serverWidth, wording.AuditPlace(*e),
				r.actorWidth, senderText(e.Actor), wording.AuditSummary(*e), outcomeText(e))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// actorWidthMax bounds the padding of the column of senders. A longer sender shifts only its own line.
const actorWidthMax = 40

// senderText names an actor with its address, unless that is the server's unix socket.
func senderText(a client.Actor) string {
	if a.From == "" || strings.HasPrefix(a.From, "unix:") {
		return a.String()
	}
	return a.String() + " from " + a.From
}

func outcomeText(e *client.AuditEntry) string {
	text := string(e.Outcome)
	if e.Error != "" {
		text += ": " + e.Error
	}
	if e.Omitted > 0 {
		text += fmt.Sprintf(" (%d entries before it are left out)", e.Omitted)
	}
	return text
}
