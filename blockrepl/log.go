package blockrepl

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/explain"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
)

// Comes from: the notes of the state machine, and warnings of the shell. Does: limits the rate of
// repeated lines. Goes to: the log and the events.

// note writes a state change to the log, to the recent events, and to those that are kept. Those that come again
// and again are left out but for the newest: a peer's states as one kind, so that
// the last one written is the present one.
func (v *Volume) note(n *replica.Note) {
	v.noteFacts(n)
	n = &replica.Note{Text: n.Text, Args: explain.Speaker{Volume: v.Name()}.Args(n.Args), Warn: n.Warn}
	level := slog.LevelInfo
	if n.Warn {
		level = slog.LevelWarn
	}
	v.waits.look.Store(true)
	at := v.s.opt.Wall()
	if e, ok := v.story.Noted(n); ok {
		v.happened(e)
	}
	v.lines.Write(v.s.opt.Clock(), kindOf(n.Text, n.Args), func(left int) {
		args := unlogged(n.Args, left)
		v.logr.Log(context.Background(), level, n.Text, args...)
		v.s.recent.add(at, v.Name(), &replica.Note{Text: n.Text, Args: args, Warn: n.Warn})
	})
}

// noteFacts writes to the log, for who debugs, what the words of a note leave out.
func (v *Volume) noteFacts(n *replica.Note) {
	if !v.logr.Enabled(context.Background(), slog.LevelDebug) {
		return
	}
	for _, a := range n.Args {
		if list, ok := a.([]health.Reason); ok && explain.Facts(list...) != "" {
			v.logr.Debug(n.Text, "facts", explain.Facts(list...))
		}
	}
}

// say writes a line to the log, bounded in the same way.
func (v *Volume) say(level slog.Level, text string, args ...any) {
	v.lines.Write(v.s.opt.Clock(), kindOf(text, args), func(left int) {
		v.logr.Log(context.Background(), level, text, unlogged(args, left)...)
	})
}

// kindOf is what of lines counts as the same: the text, and the peer that it is about.
func kindOf(text string, args []any) string {
	switch {
	case strings.HasPrefix(text, replica.NotePeerIs):
		text = replica.NotePeerIs
	case text == noSpace || text == spaceAgain:
		text = "space"
	case text == imageFull || text == imageHasRoom:
		text = "room"
	}
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == "peer" {
			return fmt.Sprint(text, " ", args[i+1])
		}
	}
	return text
}

// Notes of want of room. Of a
// state that comes and goes the last one must be the last word.
const (
	noSpace      = "no space for the journal; writes wait until there is"
	spaceAgain   = "there is space for the journal again"
	imageFull    = "no room for the image; what is committed waits until there is"
	imageHasRoom = "there is room for the image again"
)

func unlogged(args []any, left int) []any {
	if left == 0 {
		return args
	}
	return append(slices.Clone(args), "unlogged", left)
}

// sayLate writes what has waited its time. The loop does it, which writes most of it:
// the newest line of a kind comes last.
func (v *Volume) sayLate() {
	if writes := v.lines.Due(v.s.opt.Clock(), false); len(writes) > 0 {
		if !v.in.call(func() { callAll(writes) }) { // the volume ends, and its loop has
			callAll(writes)
		}
	}
}

func callAll(fs []func()) {
	for _, f := range fs {
		f()
	}
}
