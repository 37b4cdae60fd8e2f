// Package notice keeps the warnings that a gateway logs about its shares, so that its reports can bring them to the status.
//
// It listens to the log, so that no warning can be forgotten. A program passes the result of Tap to its gateway and its
// host. A warning or an error of a logger from About is then a notice for ten minutes, and one from While is a notice for as
// long as its cause lasts. With any other logger, the functions only log.
package notice

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	// keptFor is shorter than the wait of the alert for findings, so a single warning raises no alert.
	keptFor = 10 * time.Minute
	// noticesMax bounds the notices of one share. Further warnings are only logged.
	noticesMax = 32
)

// AllShares takes the place of a serial for a warning about the host. Its notice has no attributes, because they may name
// the shares of other projects.
const AllShares = "all"

type notice struct {
	message, text string
	until         time.Time // zero while the cause lasts
}

func (n notice) lasts() bool      { return n.until.IsZero() }
func (n notice) hasExpired() bool { return !n.lasts() && time.Now().After(n.until) }

// board has the notices of all shares, by serial, the newest first.
type board struct {
	mu      sync.Mutex
	notices map[string][]notice
}

// edit replaces the unexpired notices of a share by the result of change.
func (b *board) edit(serial string, change func([]notice) []notice) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notices[serial] = change(slices.DeleteFunc(b.notices[serial], notice.hasExpired))
	if len(b.notices[serial]) == 0 {
		delete(b.notices, serial)
	}
}

// tap is the handler of a tapped logger.
type tap struct {
	slog.Handler
	board  *board
	serial string // "" unless the logger comes from About
}

// Tap returns a logger that writes to log, and keeps notices.
func Tap(log *slog.Logger) *slog.Logger {
	return slog.New(tap{Handler: log.Handler(), board: &board{notices: map[string][]notice{}}})
}

// About returns a logger whose warnings concern the share with a serial.
func About(log *slog.Logger, serial string) *slog.Logger {
	t, ok := log.Handler().(tap)
	if !ok {
		return log
	}
	t.serial = serial
	return slog.New(t)
}

func (t tap) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || t.Handler.Enabled(ctx, level)
}

func (t tap) WithAttrs(attrs []slog.Attr) slog.Handler {
	t.Handler = t.Handler.WithAttrs(attrs)
	return t
}

func (t tap) WithGroup(name string) slog.Handler {
	t.Handler = t.Handler.WithGroup(name)
	return t
}

func (t tap) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn && t.serial != "" {
		t.post(r, time.Now().Add(keptFor))
	}
	if !t.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return t.Handler.Handle(ctx, r)
}

// post adds a notice, or replaces the one with the same message. It reports whether the text is new.
func (t tap) post(r slog.Record, until time.Time) (isNew bool) {
	n := notice{message: r.Message, text: r.Message, until: until}
	if t.serial != AllShares {
		for a := range r.Attrs {
			n.text += "; " + a.Key + ": " + a.Value.Resolve().String()
		}
	}
	t.board.edit(t.serial, func(list []notice) []notice {
		i := slices.IndexFunc(list, func(was notice) bool { return was.message == n.message })
		isNew = i < 0 || list[i].text != n.text
		if i >= 0 {
			list[i] = n
		} else if len(list) < noticesMax {
			list = slices.Insert(list, 0, n)
		}
		return list
	})
	return isNew
}

// While keeps a notice from a call with holds to the next call without, or to EndLasting. It logs each new text as a warning.
func While(log *slog.Logger, holds bool, message string, args ...any) {
	t, tapped := log.Handler().(tap)
	switch {
	case tapped && holds:
		r := slog.Record{Message: message}
		r.Add(args...)
		if t.post(r, time.Time{}) {
			slog.New(t.Handler).Warn(message, args...)
		}
	case tapped:
		t.drop(func(n notice) bool { return n.message == message })
	case holds:
		log.Warn(message, args...)
	}
}

// EndLasting ends the notices that While keeps about a share, because the host has released that share.
func EndLasting(log *slog.Logger) {
	if t, ok := log.Handler().(tap); ok {
		t.drop(notice.lasts)
	}
}

// Forget ends all notices about a share.
func Forget(log *slog.Logger) {
	if t, ok := log.Handler().(tap); ok {
		t.drop(func(notice) bool { return true })
	}
}

func (t tap) drop(matches func(notice) bool) {
	t.board.edit(t.serial, func(list []notice) []notice { return slices.DeleteFunc(list, matches) })
}

// Texts returns the notices about a share and its host. Those that last come first.
func Texts(log *slog.Logger) []string {
	t, ok := log.Handler().(tap)
	if !ok {
		return nil
	}
	var lasting, passing []string
	for _, serial := range []string{t.serial, AllShares} {
		t.board.edit(serial, func(list []notice) []notice {
			for _, n := range list {
				if n.lasts() {
					lasting = append(lasting, n.text)
				} else {
					passing = append(passing, n.text)
				}
			}
			return list
		})
	}
	return append(lasting, passing...)
}
