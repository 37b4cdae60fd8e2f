// Package loglimit rate-limits repeated log lines.
package loglimit

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Lines limits log lines by kind. For each kind it passes Burst lines and then one per Every. A kind resets
// after it has been quiet for Every.
//
// The zero value is ready. Safe for concurrent use.
type Lines struct {
	Burst int           // 0 means 12
	Every time.Duration // 0 means a minute
	Kinds int           // how many kinds are tracked separately; further kinds share one limit. 0 means 256

	mu    sync.Mutex // never held while logging
	kinds map[string]*kind
}

// Forever, used as Every, limits a kind to Burst lines in total.
const Forever = time.Duration(math.MaxInt64)

// kind is the state of one recently logged kind.
type kind struct {
	passed  int
	seen    replica.Time   // when the last line of this kind arrived
	written replica.Time   // when the last line of this kind was let through
	left    int            // lines suppressed since the last one was let through
	last    func(left int) // writes the newest suppressed line
}

func (l *Lines) burst() int           { return cmp.Or(l.Burst, 12) }
func (l *Lines) every() time.Duration { return cmp.Or(l.Every, time.Minute) }

// Pass reports whether a log line of the kind name may be written now. If so, left is how many lines of that kind were
// suppressed before it.
func (l *Lines) Pass(now replica.Time, name string) (left int, ok bool) {
	return l.pass(now, name, nil)
}

// Write calls write now if the limit for the kind name allows it. Otherwise Due returns the call later, unless a newer
// line replaces it, so that the log ends with the current state. The argument left is the number of lines suppressed
// before this one.
func (l *Lines) Write(now replica.Time, name string, write func(left int)) {
	if left, ok := l.pass(now, name, write); ok {
		write(left)
	}
}

func (l *Lines) pass(now replica.Time, name string, write func(left int)) (left int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.kinds[name]
	if k == nil && len(l.kinds) >= cmp.Or(l.Kinds, 256)-1 {
		name = "" // too many kinds: all further ones share the name ""
		k = l.kinds[name]
	}
	if k == nil || k.left == 0 && now.Sub(k.seen) >= l.every() {
		if l.kinds == nil {
			l.kinds = map[string]*kind{}
		}
		k = &kind{}
		l.kinds[name] = k
	}
	k.seen = now
	if k.passed >= l.burst() && now.Sub(k.written) < l.every() {
		k.left++
		k.last = write
		return 0, false
	}
	left = k.left
	k.passed++
	k.written = now
	k.left = 0
	k.last = nil
	return left, true
}

// Due returns the calls that Write has deferred and that the limit now allows, oldest first. If all is set, it returns
// every deferred call. The caller runs them. Due also forgets idle kinds.
func (l *Lines) Due(now replica.Time, all bool) []func() {
	l.mu.Lock()
	defer l.mu.Unlock()
	type late struct {
		seen  replica.Time
		write func()
	}
	var lates []late
	for name, k := range l.kinds {
		switch {
		case k.last != nil && (all || now.Sub(k.written) >= l.every()):
			write := k.last
			left := k.left - 1
			lates = append(lates, late{k.seen, func() { write(left) }})
			k.written = now
			k.left = 0
			k.last = nil
		case k.left == 0 && now.Sub(k.seen) >= l.every():
			delete(l.kinds, name)
		}
	}
	slices.SortStableFunc(lates, func(a, b late) int { return cmp.Compare(a.seen, b.seen) })
	writes := make([]func(), len(lates))
	for i := range lates {
		writes[i] = lates[i].write
	}
	return writes
}

// Reset forgets all kinds, so the next line of each passes.
func (l *Lines) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.kinds)
}
