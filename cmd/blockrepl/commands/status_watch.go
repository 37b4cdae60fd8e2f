package commands

import (
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/urfave/cli/v2"
)

// Comes from: successive status responses. Does: tracks changes and fits the view to the terminal. Goes to:
// the live screen or, without a terminal, one block of lines per response.

// watchStatus shows the status until interrupted. If the server stops responding, it shows the error and
// keeps polling, because outages are when the view matters most.
func watchStatus(c *cli.Context, a *client.Client) error {
	interval := c.Duration("interval")
	if interval < 100*time.Millisecond {
		return term.Usagef("status: --interval %s: want at least 100ms", interval)
	}
	ctx, stop := interruptible(c)
	defer stop()
	resized := make(chan os.Signal, 1)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	w := &watch{c: c}
	if _, height := term.Size(c.App.Writer); height > 0 && os.Getenv("TERM") != "dumb" && !c.Bool("json") {
		w.screen = term.OpenScreen(c.App.Writer)
		defer w.screen.Close()
		signal.Notify(resized, syscall.SIGWINCH)
		defer signal.Stop(resized)
	}
	for {
		s, err := askStatus(ctx, c, a, true) // ask all servers, or the list of servers would vary with the volume's health
		if ctx.Err() != nil {
			return nil
		}
		if err := w.update(s, err, time.Now()); err != nil {
			return err
		}
		for waiting := true; waiting; {
			select {
			case <-ctx.Done():
				return nil
			case <-resized:
				w.draw()
			case <-tick.C:
				waiting = false
			}
		}
	}
}

// changesKept bounds the state changes that `status --watch` remembers. It shows as many as fit on the screen.
const changesKept = 100

// watch is the state of `status --watch`.
type watch struct {
	c       *cli.Context
	screen  *term.Screen    // nil if the output is printed line by line
	now     *statusResponse // the last answer; nil: none yet
	at      time.Time
	rates   map[string]overview.Rate
	err     error    // the error of the latest poll
	changes []string // a line for each state change that was seen, with its time; the newest first
}

// update records and displays the result of a poll.
func (w *watch) update(s *statusResponse, err error, at time.Time) error {
	w.err = err
	if err == nil {
		var before *client.ClusterStatus
		if w.now != nil {
			before = &w.now.ClusterStatus
		}
		w.rates = overview.RatesSince(&s.ClusterStatus, before, at.Sub(w.at))
		for _, text := range changesOf(before, &s.ClusterStatus) {
			w.changes = append([]string{at.Format(time.TimeOnly) + " " + text}, w.changes...)
		}
		w.changes = w.changes[:min(len(w.changes), changesKept)]
		w.now = s
		w.at = at
	}
	if w.screen != nil {
		w.draw()
		return nil
	}
	return w.print(at)
}

// print writes the latest status as a block of lines or as a line of JSON, when there is no screen to redraw.
func (w *watch) print(at time.Time) error {
	out := w.c.App.Writer
	switch {
	case w.err != nil:
		invocationOf(w.c).report(w.err)
		return nil
	case w.c.Bool("json"):
		return term.PrintJSONLine(out, w.now.json())
	}
	fmt.Fprintln(out, client.FormatTime(at))
	lines := slices.Concat(w.now.lines(&page{rates: w.rates}), w.changes)
	w.changes = nil // print each change once
	return term.PrintLines(out, lines)
}

// draw redraws the screen, which must be open.
func (w *watch) draw() {
	width, height := term.Size(w.c.App.Writer)
	p := &page{width: width, colour: term.UseColour(w.c.App.Writer), rates: w.rates}
	lines := []string{p.paint(w.at.Format(time.TimeOnly)+"  Ctrl-C ends this", term.Dim)}
	if w.err != nil {
		lines = nil
		for _, text := range asFailure(w.err).Lines() {
			lines = append(lines, p.note("", text, term.Red)...)
		}
		if w.now != nil {
			lines = append(lines, p.paint("The last answer, from "+w.at.Format(time.TimeOnly)+":", term.Bold))
		}
	}
	if w.now != nil {
		lines = append(lines, w.now.lines(p)...)
	}
	w.screen.Draw(fit(lines, w.changes, height), width)
}

// changesMin is how many recent changes `status --watch` shows even if it must cut status lines to make room.
const changesMin = 3

// fit returns the status lines followed by the newest changes, both cut so that they fit a screen of that height.
func fit(lines, changes []string, height int) []string {
	rows := max(changesMin, height-len(lines)-2)
	changes = changes[:min(len(changes), rows)]
	if len(changes) > 0 {
		changes = append([]string{"", "CHANGES"}, changes...)
	}
	if most := max(1, height-len(changes)); len(lines) > most {
		cut := len(lines) - most + 1
		lines = append(slices.Clone(lines[:most-1]), fmt.Sprintf("… %s below; the problems are listed above", term.Count(uint64(cut), "more line")))
	}
	return slices.Concat(lines, changes)
}

// changesOf returns a line for each difference between two responses. A change that affects several volumes
// is one line.
func changesOf(before, now *client.ClusterStatus) []string {
	if before == nil {
		return nil
	}
	c := changes{names: map[string][]string{}}
	for i := range now.Servers {
		s := &now.Servers[i]
		for j := range before.Servers {
			if before.Servers[j].Server == s.Server {
				c.server(&before.Servers[j], s)
			}
		}
	}
	for i := range now.ClusterVolumes {
		v := &now.ClusterVolumes[i]
		if old := before.ClusterVolume(v.Name); old != nil {
			c.volume(old, v)
		} else {
			c.add(v.Name, "is there")
		}
	}
	for i := range before.ClusterVolumes {
		if name := before.ClusterVolumes[i].Name; now.ClusterVolume(name) == nil {
			c.add(name, "is gone")
		}
	}
	return c.lines()
}

// changes groups the names of servers and volumes by the change that affected them, so that each change takes one line.
type changes struct {
	order []string
	names map[string][]string
}

func (c *changes) add(name, what string) {
	if c.names[what] == nil {
		c.order = append(c.order, what)
	}
	c.names[what] = append(c.names[what], name)
}

func (c *changes) server(old, now *client.ServerStatus) {
	switch {
	case old.Runs() && !now.Runs():
		c.add("server "+now.Server, "does not answer: "+now.Reason)
	case !old.Runs() && now.Runs():
		c.add("server "+now.Server, "answers again")
	case old.Answers && now.Answers && now.UpSeconds < old.UpSeconds:
		c.add("server "+now.Server, "was restarted")
	}
	if old.Answers && now.Answers && old.Version != now.Version {
		c.add("server "+now.Server, "runs version "+now.Version)
	}
}

func (c *changes) volume(old, now *client.ClusterVolume) {
	if old.State != now.State {
		what := fmt.Sprintf("%s, was %s", now.State, old.State)
		c.add(now.Name, what)
	}
	if old.Master != now.Master && now.Master != "" {
		c.add(now.Name, fmt.Sprintf("master %s, was %s", now.Master, term.OrNone(old.Master)))
	}
	if a, b := strings.Join(old.InSync, " "), strings.Join(now.InSync, " "); a != b {
		c.add(now.Name, fmt.Sprintf("in sync %s, was %s", term.OrNone(b), term.OrNone(a)))
	}
	if old.SizeBytes != now.SizeBytes {
		c.add(now.Name, fmt.Sprintf("%s, was %s", units.Bytes(now.SizeBytes), units.Bytes(old.SizeBytes)))
	}
}

func (c *changes) lines() (lines []string) {
	for _, what := range c.order {
		lines = append(lines, units.Some(c.names[what], 1)+": "+what)
	}
	return lines
}
