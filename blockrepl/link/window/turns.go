package window

import (
	"slices"
	"sync"
	"time"
)

// Set holds the windows of one server's links, and the senders that wait for them. It is safe for concurrent use.
type Set struct {
	now func() time.Duration

	mu sync.Mutex // never held while a sender is woken
	// waiting lists the senders without a turn, the oldest first.
	// Invariant: each is refused by one of its windows, so a newcomer that all its windows admit takes nobody's turn.
	waiting []*Sender
}

// NewSet returns a Set. The clock must be monotonic.
func NewSet(now func() time.Duration) *Set { return &Set{now: now} }

// Sender is one source of data: the writes of a volume, or one kind of its messages on one link.
type Sender struct {
	Tag  uint64 // of the volume
	Wake func() // is called when the turn that Await has asked for has come; it must not block

	// Guarded by Set.mu.
	windows []*Window // those of the last Await
	wants   int64     // the bytes that it waits for; 0: it does not wait
	credit  int64     // the bytes of its turn that are promised, and that Admit has not handed out yet
}

// Admit reports whether n bytes may enter all the windows now, and if so promises them. It first uses up the sender's turn.
func (s *Set) Admit(from *Sender, n int64, windows ...*Window) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if from.credit >= n {
		from.credit -= n
		return true
	}
	now := s.now()
	if !admitted(now, from, n, windows) {
		return false
	}
	for _, w := range windows {
		w.enter(now, from, n)
	}
	return true
}

// Await asks for a turn of n bytes in all the windows, in place of the sender's earlier request or turn.
func (s *Set) Await(from *Sender, n int64, windows ...*Window) {
	s.change(func(time.Duration) {
		from.giveBack()
		if from.wants == 0 {
			s.waiting = append(s.waiting, from)
		}
		from.windows, from.wants = slices.Clone(windows), n
	})
}

// EndTurn gives back the bytes of a turn that the sender has not used.
func (s *Set) EndTurn(from *Sender) {
	s.change(func(time.Duration) {
		if from.wants == 0 {
			from.giveBack()
		}
	})
}

// giveBack ends all that the sender has at its windows.
func (from *Sender) giveBack() {
	for _, w := range from.windows {
		w.changePromise(from.Tag, -from.credit)
		if w.owed == from {
			w.owed = nil
		}
	}
	from.windows, from.credit = nil, 0
}

func admitted(now time.Duration, from *Sender, n int64, windows []*Window) bool {
	return !slices.ContainsFunc(windows, func(w *Window) bool { return !w.admits(now, from, n) })
}

// change calls f under the lock, and then wakes the senders whose turn has come.
func (s *Set) change(f func(now time.Duration)) {
	s.mu.Lock()
	now := s.now()
	f(now)
	var woken []*Sender
	for next := s.next(now); next != nil; next = s.next(now) {
		s.beginTurn(now, next)
		woken = append(woken, next)
	}
	s.mu.Unlock()
	for _, from := range woken {
		from.Wake()
	}
}

// next returns the sender whose turn it is, or nil: the oldest that needs no spare bytes, or else the smallest.
func (s *Set) next(now time.Duration) (smallest *Sender) {
	s.noteOwed(now)
	for _, from := range s.waiting {
		switch {
		case admitted(now, from, smallBytes+1, from.windows):
			return from
		case smallest != nil && smallest.wants <= from.wants:
		case admitted(now, from, from.wants, from.windows):
			smallest = from
		}
	}
	return smallest
}

func (s *Set) beginTurn(now time.Duration, from *Sender) {
	s.waiting = slices.DeleteFunc(s.waiting, func(o *Sender) bool { return o == from })
	for _, w := range from.windows {
		w.enter(now, from, from.wants)
		if w.owed == from {
			w.owed = nil
		}
	}
	from.credit, from.wants = from.wants, 0
}

// noteOwed makes each window that has room remember its oldest sender, before a younger one takes that room.
func (s *Set) noteOwed(now time.Duration) {
	for _, from := range s.waiting {
		for _, w := range from.windows {
			if w.owed == nil && w.hasRoom(now) {
				w.owed = from
			}
		}
	}
}
