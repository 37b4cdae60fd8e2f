// Package logmerge merges a warning that many volumes log together, as when a server dies. The first volume's warning
// is written immediately. Those of the other volumes are written as one line a second later.
package logmerge

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// mergeWait is how long after the first volume's warning the same warning from other volumes is collected.
	mergeWait = time.Second
	// mergeMax bounds the distinct warnings being merged. Further ones are written immediately.
	mergeMax = 256
)

// Merger combines equal warnings from many volumes into one log line. The zero value is ready.
type Merger struct {
	mu    sync.Mutex // never held while a log line is written
	lines map[string]*mergedLine
	ended bool
	late  sync.WaitGroup // lines that are being written
}

// mergedLine collects the volumes that repeat a warning after it was written for the first volume.
type mergedLine struct {
	first  string
	others []string
	newest slog.Record  // the latest warning from one of the volumes in others
	log    slog.Handler // the handler for newest
}

// Logger returns a logger that writes to h and adds a volume's current name to each line.
func (a *Merger) Logger(h slog.Handler, volume func() string) *slog.Logger {
	return slog.New(handler{h, a, volume})
}

type handler struct {
	slog.Handler
	merger *Merger
	volume func() string
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	volume := h.volume()
	if r.Level >= slog.LevelWarn && h.merger.holdBack(mergeKey(volume, &r), h.Handler, volume, &r) {
		return nil
	}
	return h.Handler.WithAttrs([]slog.Attr{slog.String("volume", volume)}).Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.merger, h.volume}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.merger, h.volume}
}

// holdBack reports whether it has held back a volume's warning, to be written later in one line with those of other
// volumes. If it returns false, the caller writes the warning now.
func (a *Merger) holdBack(key string, log slog.Handler, volume string, r *slog.Record) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := a.lines[key]
	switch {
	case a.ended || l == nil && len(a.lines) >= mergeMax:
		return false
	case l == nil:
		if a.lines == nil {
			a.lines = map[string]*mergedLine{}
		}
		a.lines[key] = &mergedLine{first: volume}
		time.AfterFunc(mergeWait, func() { a.write(key) })
		return false
	case l.first == volume || slices.Contains(l.others, volume): // a repeat from the same volume
		return false
	}
	l.others, l.newest, l.log = append(l.others, volume), r.Clone(), log
	return true
}

// write writes one log line for all the volumes whose warning was held back under key, if there are any.
func (a *Merger) write(key string) {
	a.mu.Lock()
	l := a.lines[key]
	delete(a.lines, key)
	if l == nil || len(l.others) == 0 {
		a.mu.Unlock()
		return
	}
	a.late.Add(1)
	a.mu.Unlock()
	defer a.late.Done()
	r := slog.NewRecord(l.newest.Time, l.newest.Level, l.newest.Message, l.newest.PC)
	if len(l.others) == 1 {
		r.Add("volume", l.others[0])
	} else {
		r.Add("volumes", strings.Join(l.others, " "))
	}
	l.newest.Attrs(func(at slog.Attr) bool {
		if len(l.others) == 1 || !isNumeric(at) {
			r.AddAttrs(at)
		}
		return true
	})
	_ = l.log.Handle(context.Background(), r) // the error is ignored, as slog.Logger ignores it
}

// End flushes pending lines. Later warnings are written immediately.
func (a *Merger) End() {
	a.mu.Lock()
	a.ended = true
	keys := slices.Collect(maps.Keys(a.lines))
	a.mu.Unlock()
	for _, key := range keys {
		a.write(key)
	}
	a.late.Wait()
}

// mergeKey identifies a warning, ignoring the volume's name and numeric attributes.
func mergeKey(volume string, r *slog.Record) string {
	var b strings.Builder
	b.WriteString(r.Message)
	r.Attrs(func(at slog.Attr) bool {
		if !isNumeric(at) {
			fmt.Fprintf(&b, "\x00%s=%s", at.Key, strings.ReplaceAll(at.Value.String(), volume, ""))
		}
		return true
	})
	return b.String()
}

// isNumeric reports whether an attribute is a number, a duration or a time. Merging ignores such attributes, because they
// differ between volumes.
func isNumeric(at slog.Attr) bool {
	switch at.Value.Kind() {
	case slog.KindInt64, slog.KindUint64, slog.KindFloat64, slog.KindDuration, slog.KindTime:
		return true
	}
	return false
}
