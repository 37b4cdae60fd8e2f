package blockrepl

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// Comes from: the logs of all volumes. Does: gathers a warning that many volumes give at once, as when a
// server dies: the first is written at once, and a second later one line for the others. Goes to: the
// server's log.

const (
	// alikeWait is how long warnings are gathered after the first.
	alikeWait = time.Second
	// alikeMax bounds the warnings that are gathered at once; what comes beyond it is written at once.
	alikeMax = 256
)

// alike gathers the warnings. The zero value is ready.
type alike struct {
	mu    sync.Mutex // nothing is written under it
	lines map[string]*alikeLine
	ended bool
	late  sync.WaitGroup // lines that are being written
}

// alikeLine is a warning that was written for the first volume.
type alikeLine struct {
	first  string
	others []string
	newest slog.Record  // of the others
	log    slog.Handler // where that belongs
}

// handle writes a volume's warning to log, now or with those of others.
func (a *alike) handle(ctx context.Context, log slog.Handler, volume string, r slog.Record) error {
	if key := alikeKey(volume, &r); a.gathers(key, log, volume, &r) {
		return nil
	}
	return log.WithAttrs([]slog.Attr{slog.String("volume", volume)}).Handle(ctx, r)
}

func (a *alike) gathers(key string, log slog.Handler, volume string, r *slog.Record) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := a.lines[key]
	switch {
	case a.ended || l == nil && len(a.lines) >= alikeMax:
		return false
	case l == nil:
		if a.lines == nil {
			a.lines = map[string]*alikeLine{}
		}
		a.lines[key] = &alikeLine{first: volume}
		time.AfterFunc(alikeWait, func() { a.write(key) })
		return false
	case l.first == volume || slices.Contains(l.others, volume): // it has happened again
		return false
	}
	l.others, l.newest, l.log = append(l.others, volume), r.Clone(), log
	return true
}

// write writes the line of the others, if there are any.
func (a *alike) write(key string) {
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
		if len(l.others) == 1 || !counts(at) {
			r.AddAttrs(at)
		}
		return true
	})
	_ = l.log.Handle(context.Background(), r) // as slog does
}

// end writes what is left. What comes later is written at once.
func (a *alike) end() {
	a.mu.Lock()
	a.ended = true
	var keys []string
	for key := range a.lines {
		keys = append(keys, key)
	}
	a.mu.Unlock()
	for _, key := range keys {
		a.write(key)
	}
	a.late.Wait()
}

// alikeKey is equal for warnings that say the same: neither the volume's name matters, nor what is counted.
func alikeKey(volume string, r *slog.Record) string {
	var b strings.Builder
	b.WriteString(r.Message)
	r.Attrs(func(at slog.Attr) bool {
		if !counts(at) {
			fmt.Fprintf(&b, "\x00%s=%s", at.Key, strings.ReplaceAll(at.Value.String(), volume, ""))
		}
		return true
	})
	return b.String()
}

// counts reports whether a value is a number or a time, which each volume has of its own.
func counts(at slog.Attr) bool {
	switch at.Value.Kind() {
	case slog.KindInt64, slog.KindUint64, slog.KindFloat64, slog.KindDuration, slog.KindTime:
		return true
	}
	return false
}
