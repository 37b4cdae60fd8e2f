package server

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// Comes from: the notes of the state machine, and warnings of the shell. Does: limits the rate of
// repeated lines. Goes to: the log and the events.

// note writes a state change to the log and the events. Of repeated lines only the newest is logged. All
// states of a peer count as one kind, so the last line shows the current state.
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
		v.emit(e)
	}
	v.lines.Write(v.s.opt.Clock(), kindOf(n.Text, n.Args), func(left int) {
		args := unlogged(n.Args, left)
		v.logr.Log(context.Background(), level, n.Text, args...)
		v.s.log.AddNote(at, v.Name(), &replica.Note{Text: n.Text, Args: args, Warn: n.Warn})
	})
}

// noteFacts logs, at debug level, the details that a note's text omits.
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

// logLimited writes a rate-limited log line.
func (v *Volume) logLimited(level slog.Level, text string, args ...any) {
	v.lines.Write(v.s.opt.Clock(), kindOf(text, args), func(left int) {
		v.logr.Log(context.Background(), level, text, unlogged(args, left)...)
	})
}

// kindOf returns the rate-limiting key of a line: its text and its peer.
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

// Notes about free space. Each pair shares a key, so that the last line logged shows the current state.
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

// flushLog writes the suppressed lines that are due. It does so on the loop, which writes most lines, to keep
// them in order.
func (v *Volume) flushLog() {
	if writes := v.lines.Due(v.s.opt.Clock(), false); len(writes) > 0 {
		if !v.in.call(func() { callAll(writes) }) { // the loop has stopped
			callAll(writes)
		}
	}
}

func callAll(fs []func()) {
	for _, f := range fs {
		f()
	}
}

// PostNote queues a note for the log and the events.
func (v *Volume) PostNote(n *replica.Note) { v.in.call(func() { v.note(n) }) }
