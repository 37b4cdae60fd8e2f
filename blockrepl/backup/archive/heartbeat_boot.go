package archive

import (
	"context"
	"slices"
	"time"
)

// Comes from: a server that is about to change the archive. Does: tells a rebooted machine from a booted copy of a
// running one. It only reads, so that the original is not disturbed, and a restarted copy finds the same doubt again.
// Goes to: package uploader.

// ListenFor is how long the server's heartbeat must stay unreplaced to show that no original runs.
const ListenFor = HeartbeatEvery + 2*HeartbeatGap

// BootWatch is what a server has learnt from the heartbeats that other boots have stored under its identity.
type BootWatch struct {
	Doubted bool // another boot has reported live volumes, and this boot has stored no heartbeat
	Heard   bool // a new heartbeat has arrived since then

	known []beatID
	read  time.Time     // zero if the last read has failed
	quiet time.Duration // for how long the store has answered without a new heartbeat
}

type beatID struct{ run, count uint64 }

// Waits reports whether an original may still run. One that was heard gets the time for a reboot of its own.
func (b BootWatch) Waits() bool {
	return b.Doubted && b.quiet < ListenFor || b.Heard && b.quiet < twinGoneAfter
}

// after returns the state once a server in the boot own has read beats. It ignores their times, because the clocks of a
// copy and its original may differ.
func (b BootWatch) after(beats map[string]*beat, own string, now time.Time) BootWatch {
	next := BootWatch{Doubted: b.Doubted, Heard: b.Heard, read: now, quiet: b.quiet}
	if !b.read.IsZero() {
		next.quiet += now.Sub(b.read)
	}
	for _, h := range beats {
		if h.Boot == own {
			return BootWatch{}
		}
		id := beatID{h.Run, h.Count}
		next.known = append(next.known, id)
		next.Doubted = next.Doubted || h.Boot != "" && anyLive(h.entries)
		if !slices.Contains(b.known, id) {
			next.Heard, next.quiet = b.Doubted, 0
		}
	}
	return next
}

// WatchBoot reads the server's heartbeats of all periods, and updates b. now is the server's time.
func (w *HeartbeatWriter) WatchBoot(ctx context.Context, now time.Time, b *BootWatch) error {
	beats, err := w.readOwn(ctx, now)
	if err != nil {
		b.read = time.Time{} // the outage may have silenced the original too
		return err
	}
	*b = b.after(beats, w.Boot, time.Now())
	return nil
}
