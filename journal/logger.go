package journal

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// logger adapts pebble's logging to slog: information at debug level, errors at most once per logEvery (a
// full disk causes hundreds a second), and fatal errors to fatal.
type logger struct {
	log   *slog.Logger
	fatal func(error)
	// contain, if set, fails the journal after a fatal error, and the process continues.
	contain atomic.Pointer[func(error)]

	mu         sync.Mutex
	last       time.Time
	suppressed int
}

var _ pebble.Logger = (*logger)(nil)

// Infof is part of pebble.Logger.
func (l *logger) Infof(format string, args ...any) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug("pebble", "text", fmt.Sprintf(format, args...))
	}
}

// Errorf is part of pebble.Logger.
func (l *logger) Errorf(format string, args ...any) {
	l.mu.Lock()
	now := time.Now()
	if !l.last.IsZero() && now.Sub(l.last) < logEvery {
		l.suppressed++
		l.mu.Unlock()
		return
	}
	n := l.suppressed
	l.last = now
	l.suppressed = 0
	l.mu.Unlock()
	l.log.Error("pebble", "err", fmt.Sprintf(format, args...), "suppressed", n)
}

// Fatalf is part of pebble.Logger. It must not return, or pebble would report a failed sync as a success.
func (l *logger) Fatalf(format string, args ...any) {
	err := &FatalError{fmt.Sprintf(format, args...)}
	contain := l.contain.Load()
	if contain == nil {
		l.die(err.Reason)
		return
	}
	(*contain)(err)
	if strings.HasPrefix(format, "pebble: fatal commit error") {
		panic(err) // commitBatch recovers
	}
	select {} // nothing could recover a panic in one of pebble's goroutines
}

func (l *logger) die(reason string) {
	err := &FatalError{reason}
	l.log.Error("journal cannot continue; the server must be restarted", "err", err)
	if l.fatal != nil {
		l.fatal(err)
	}
	panic(err)
}
