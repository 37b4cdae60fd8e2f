package disks_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: rebuilds, moves and new volumes each kept their own account, and were given the same bytes.
func TestRebuildAndOtherWorkNeverGetTheSameSpace(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, other := l.two(20 * time.Second)
		b := l.Servers[0].Healer().Reservations
		l.Must(b.Take("move", reservation.SpaceRequest{On: other, Request: placement.Request{Bytes: driveBytes}}))
		l.drives[hit].Fail()
		l.await("the rebuild lacks space", func() bool { return strings.Contains(l.status(0, "hit").Reason, "too little space") })
		o := volume.Options{Name: "new", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[0].ID}}
		if _, err := l.Servers[0].CreateVolume(t.Context(), o, false); err == nil || !strings.Contains(err.Error(), "lacks") {
			t.Errorf("create: got %v, want a lack of space", err)
		}
		id, reserved := l.Servers[0].Volume("hit").UUID(), make(chan string, 1)
		l.opened.Store(new(func() {
			l.opened.Store(nil)
			disk := b.ReservedByVolume()[id].Disk
			reserved <- disk
		}))
		b.Return("move")
		l.holds("hit", "hit")
		if got := <-reserved; got != other {
			t.Errorf("the rebuild has booked space on %q, want %s", got, other)
		}
		if disk := b.ReservedByVolume()[id].Disk; disk != "" {
			t.Errorf("the finished rebuild still holds space on %s", disk)
		}
	})
}

// Bug: a disk that hovered at its reserve caused two events with each trim of the journal.
func TestDiskAtItsReserveIsReportedOnce(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		const hit = "d0"
		l.startTagged() // or the copy would leave the crowded disk
		l.written("v", hit)
		time.Sleep(time.Second) // the writes are applied
		fill := func(free int64) {
			l.drives[hit].Fill(free)
			time.Sleep(time.Second)
		}
		fill(0)
		need := l.Servers[0].Host().FullDisks()[0].Need
		for range 3 {
			if fill(need + 8<<20); len(l.Servers[0].Host().FullDisks()) > 0 {
				t.Error("the disk is still full")
			}
			fill(need - 8<<20)
		}
		fill(driveBytes / 2)
		var got []client.EventKind
		for _, e := range l.Servers[0].EventLog(t.Context(), new(client.EventQuery), true).Servers[0].Events {
			if e.Kind == client.EventDiskFull || e.Kind == client.EventDiskRoom {
				got = append(got, e.Kind)
			}
		}
		if want := []client.EventKind{client.EventDiskFull, client.EventDiskRoom}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// Bug: the refusal counted a server that had not been asked.
func TestVolumeThatFitsNowhereIsRefusedByAll(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.Start(0, 1, 2)
		l.linked()
		for copies := 1; copies <= 3; copies++ {
			_, err := l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "huge", Size: 8 << 40, Copies: copies}, false)
			if err == nil || !strings.Contains(err.Error(), "but none can have it") {
				t.Errorf("%d copies: got %v", copies, err)
			}
		}
	})
}
