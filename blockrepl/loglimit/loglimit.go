// Package loglimit keeps what happens again and again from filling a log: Lines says which of the lines that
// speak of it are written.
package loglimit

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica"
)

// Lines counts log lines by their kind. Of one kind Burst lines pass, then one in each Every, until there
// was none for that long.
//
// The zero value is ready. Safe for concurrent use.
type Lines struct {
	Burst int           // 0: 12
	Every time.Duration // 0: a minute
	Kinds int           // that are counted each for itself; all further ones are one kind. 0: 256

	mu    sync.Mutex // nothing is written under it
	kinds map[string]*kind
}

// Forever, as Every, says that a kind is written Burst times in all.
const Forever = time.Duration(math.MaxInt64)

// kind is one that was written lately.
type kind struct {
	passed  int
	seen    replica.Time   // the last line
	written replica.Time   // the last one that passed
	left    int            // out, since written
	last    func(left int) // writes the newest of them
}

func (l *Lines) burst() int           { return cmp.Or(l.Burst, 12) }
func (l *Lines) every() time.Duration { return cmp.Or(l.Every, time.Minute) }

// Pass reports whether a line may be written now, and how many of its kind were left out before it.
func (l *Lines) Pass(now replica.Time, name string) (left int, ok bool) {
	return l.pass(now, name, nil)
}

// Write calls write now, or leaves it to Due when it is the newest of its kind by then, so that the last word
// in the log is true. left is how many lines were left out before.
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
		name = "" // the last kind is that of all others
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
		k.left, k.last = k.left+1, write
		return 0, false
	}
	left = k.left
	k.passed, k.written, k.left, k.last = k.passed+1, now, 0, nil
	return left, true
}

// Due gives what Write left out and has waited long enough, in its order, to be called; with all, whatever
// waits. It forgets the kinds that are over.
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
			write, left := k.last, k.left-1
			lates = append(lates, late{k.seen, func() { write(left) }})
			k.written, k.left, k.last = now, 0, nil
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

// Reset forgets all kinds: what happens next is news.
func (l *Lines) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.kinds)
}
