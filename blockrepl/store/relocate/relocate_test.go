package relocate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

const patience = time.Second

// file is an image.File in memory. Only the mover uses a target, so its writes may take time in a bubble.
type file struct {
	mu      sync.Mutex
	b       []byte
	synced  bool
	onWrite func(n int) error // may be nil
}

func (f *file) ReadAt(p []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := copy(p, f.b[min(off, int64(len(f.b))):]); n < len(p) {
		return n, io.EOF
	}
	return len(p), nil
}

func (f *file) WriteAt(p []byte, off int64) (int, error) {
	f.mu.Lock()
	onWrite := f.onWrite
	f.mu.Unlock()
	if onWrite != nil {
		if err := onWrite(len(p)); err != nil {
			return 0, err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.b, f.synced = append(f.b, make([]byte, max(0, int(off)+len(p)-len(f.b)))...), false
	return copy(f.b[off:], p), nil
}

func (f *file) Sync() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.synced = true
	return nil
}

func (f *file) Close() error { return nil }

func open(t *testing.T, f *file, size int64) *image.Image {
	im, err := image.Open(image.Options{Size: size, OpenFile: func() (image.File, error) { return f, nil }})
	if err != nil {
		t.Error(err)
	}
	return im
}

// target is a Target in memory.
type target struct {
	t        *testing.T
	from, to *image.Image
	file     *file
	moved    func()
}

func newTarget(t *testing.T, size int64, onWrite func(int) error) *target {
	f := &file{onWrite: onWrite}
	return &target{t, open(t, &file{b: bytes.Repeat([]byte{1}, int(size))}, size), open(t, f, size), f, func() {}}
}

func (g *target) Images() (from, to *image.Image) { return g.from, g.to }
func (g *target) Relatives() []*image.Image       { return nil }
func (g *target) CheckSpace() error               { return nil }
func (g *target) Close()                          {}

func (g *target) Commit() (bool, error) {
	g.file.mu.Lock()
	defer g.file.mu.Unlock()
	if g.file.onWrite = nil; !g.file.synced {
		g.t.Error("the new file is switched in before its fsync")
	}
	g.moved()
	return true, nil
}

// writeUntil rewrites an image in a circle, one piece in each pause. It returns the content and the longest wait.
func writeUntil(t *testing.T, im *image.Image, pause time.Duration, done <-chan struct{}) (model []byte, longest time.Duration) {
	const piece = 256 << 10
	model = bytes.Repeat([]byte{1}, int(im.Size()))
	for i := int64(0); ; i++ {
		select {
		case <-done:
			return model, longest
		case <-time.After(pause):
		}
		off, began := i*piece%im.Size(), time.Now()
		copy(model[off:], fmt.Sprint(i))
		if err := im.Apply([]image.Change{{Kind: record.KindWrite, Off: off, Len: piece, Data: model[off:][:piece]}}); err != nil {
			t.Fatal(err)
		}
		longest = max(longest, time.Since(began))
	}
}

func TestMoveEndsAlthoughClientsWriteFasterThanTheNewDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, perMiB = 12 << 20, 100 * time.Millisecond
		g := newTarget(t, size, func(n int) error {
			time.Sleep(time.Duration(n) * perMiB >> 20)
			return nil
		})
		done, began := make(chan struct{}), time.Now()
		go func() {
			defer close(done)
			if err := run(t.Context(), g, nil, patience, new(atomic.Int64)); err != nil {
				t.Error(err)
			}
		}()
		model, longest := writeUntil(t, g.from, perMiB/16, done)
		if !bytes.Equal(g.file.b, model) || longest > patience || time.Since(began) > 8*(size>>20)*perMiB {
			t.Errorf("equal: %v; the move took %v, and a write up to %v", bytes.Equal(g.file.b, model), time.Since(began), longest)
		}
	})
}

func TestTargetThatHangsAtTheSwitchDelaysWritesOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writes, repaired := 0, make(chan struct{})
		g := newTarget(t, 1<<20, func(int) error {
			if time.Sleep(10 * time.Millisecond); writes > 0 {
				<-repaired
			}
			writes++
			return nil
		})
		g.moved = func() { t.Error("a move that was canceled has switched") }
		ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
		defer cancel()
		var moving sync.WaitGroup
		moving.Go(func() { _ = run(ctx, g, nil, patience, new(atomic.Int64)) })
		if _, longest := writeUntil(t, g.from, 4*time.Millisecond, ctx.Done()); longest == 0 || longest > patience {
			t.Errorf("a write waited for %v", longest)
		}
		later, stop := context.WithTimeout(t.Context(), patience)
		defer stop()
		if _, longest := writeUntil(t, g.from, patience/10, later.Done()); longest > 0 {
			t.Errorf("after the cancellation a write waited for %v", longest)
		}
		close(repaired)
		moving.Wait()
	})
}

// host has disks of 100 bytes, and takes a second to move a copy.
type host struct {
	t *testing.T
	*Mover

	mu           sync.Mutex
	disks        []placement.Disk
	copies       []Copy
	broken       string // a disk that fails every write, although it looks fit
	running, top int
	ended        []string
}

// inHost runs body with disks of those names, and copies of those sizes on the first, which is being drained.
func inHost(t *testing.T, names string, sizes []int64, body func(h *host)) {
	synctest.Test(t, func(t *testing.T) {
		h, began := &host{t: t}, time.Now()
		for i, name := range strings.Fields(names) {
			h.disks = append(h.disks, placement.Disk{Name: name, TotalBytes: 100, FreeBytes: 100, Draining: i == 0})
		}
		for i, size := range sizes {
			h.copies = append(h.copies, Copy{ID: record.VolumeID{byte(i + 1)}, Name: fmt.Sprint("v", i), Disk: h.disks[0].Name, SizeBytes: size, DataBytes: size})
		}
		clock := func() time.Duration { return time.Since(began) }
		h.Mover = New(Options{Host: h, Jobs: jobs.New(slog.New(slog.DiscardHandler)), Reservations: reservation.New(hostDisks{h}, clock), Patience: patience, Clock: clock})
		h.Jobs.Start()
		defer h.Jobs.Stop()
		body(h)
	})
}

func (h *host) with(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

func (h *host) Draining() (names []string) {
	for _, d := range h.disks {
		if d.Draining {
			names = append(names, d.Name)
		}
	}
	return names
}

// hostDisks implements reservation.Server.
type hostDisks struct{ *host }

func (h hostDisks) Copies() (list []reservation.Copy) {
	h.with(func() {
		for _, c := range h.copies {
			list = append(list, reservation.Copy{Volume: c.ID, Disk: c.Disk, SizeBytes: c.SizeBytes, UsedBytes: c.DataBytes, Complete: true})
		}
	})
	return list
}

func (h hostDisks) Disks(record.VolumeID) (list []reservation.Disk, _ []string) {
	for _, d := range h.disks {
		for _, c := range h.Copies() {
			if c.Disk == d.Name {
				d.FreeBytes -= c.UsedBytes
			}
		}
		list = append(list, reservation.Disk{Disk: d})
	}
	return list, nil
}

func (h *host) Copies(_ context.Context, disks []string) (list []Copy) {
	h.with(func() {
		list = slices.DeleteFunc(slices.Clone(h.copies), func(c Copy) bool { return !slices.Contains(disks, c.Disk) })
	})
	return list
}

// The copies of these tests have no logs to move.
func (h *host) Logs() []Copy                                  { return nil }
func (h *host) MoveLog(context.Context, Copy, Progress) error { return errors.ErrUnsupported }

func (h *host) Prepare(_ context.Context, c Copy, disk string) (Target, error) {
	h.with(func() { h.running++; h.top = max(h.top, h.running) })
	g := newTarget(h.t, 512, func(int) error {
		if time.Sleep(time.Second); disk == h.broken {
			return syscall.EIO
		}
		return nil
	})
	g.moved = func() { h.with(func() { h.copies[c.ID[0]-1].Disk = disk }) }
	return g, nil
}

func (h *host) Ended(st Status, err error) {
	h.with(func() { h.running, h.ended = h.running-1, append(h.ended, fmt.Sprint(st.To, " ", err == nil)) })
}

// rounds runs the Mover for a while, with two moves at a time.
func (h *host) rounds(n int) {
	for range n {
		h.Round(h.t.Context(), 2)
		synctest.Sleep(300 * time.Millisecond)
	}
}

// listed returns the volume, state and size of each job.
func (h *host) listed() (list []any) {
	for _, j := range h.Jobs.List(false) {
		list = append(list, j.Volume, j.State, j.TotalBytes)
	}
	return list
}

// want checks the disk of each copy, and the obstacle of each move that is left.
func (h *host) want(want string) {
	h.t.Helper()
	var got []string
	h.with(func() {
		for _, c := range h.copies {
			got = append(got, c.Disk)
		}
	})
	for _, m := range h.Moves() {
		got = append(got, "["+m.Obstacle+"]")
	}
	if strings.Join(got, " ") != want {
		h.t.Errorf("got %q, want %q", got, want)
	}
}

func TestDrainMovesAFewAtATimeAndNamesTheCopyThatFitsNowhere(t *testing.T) {
	inHost(t, "old a b", []int64{70, 60, 50, 30, 20}, func(h *host) {
		h.rounds(1)
		h.want("old old old old old [] [] [no disk fits: too little space (a lacks 0.1 KiB, b lacks 0.1 KiB)] [] []")
		if got := fmt.Sprint(h.listed()); got != "[v0 running 70 v1 running 60 v2 waiting 0 v3 queued 0 v4 queued 0]" {
			t.Errorf("the list of jobs has %s", got)
		}
		h.rounds(20)
		h.want("a b old b a [no disk fits: too little space (a lacks 0.1 KiB, b lacks 0.1 KiB)]")
		if h.top != 2 {
			h.t.Errorf("%d moves ran at a time", h.top)
		}
	})
}

func TestMoveAndOtherWorkNeverGetTheSameSpace(t *testing.T) {
	inHost(t, "old a", []int64{60}, func(h *host) {
		other := reservation.SpaceRequest{Request: placement.Request{Bytes: 60}}
		if _, err := h.Reservations.Take("other", other); err != nil {
			t.Fatal(err)
		}
		h.rounds(1)
		h.want("old [no disk fits: too little space (a lacks 0.1 KiB)]")
		h.Reservations.Return("other")
		h.rounds(1)
		if _, err := h.Reservations.Take("other", other); err == nil {
			t.Error("the space of a running move is granted again")
		}
		h.rounds(10)
		if h.want("a"); h.Reservations.Forecast(record.VolumeID{}).Coming("a") != 0 {
			t.Error("the move has not returned its space")
		}
	})
}

func TestUndrainCancelsAMove(t *testing.T) {
	inHost(t, "old a", []int64{1}, func(h *host) {
		h.rounds(1)
		h.disks[0].Draining = false
		h.rounds(10)
		h.want("old")
	})
}

func TestMoveLeavesATargetThatFails(t *testing.T) {
	for _, noticed := range []bool{true, false} {
		inHost(t, "old a b", []int64{1}, func(h *host) {
			if !noticed {
				h.broken = "a"
			}
			if h.rounds(1); noticed {
				h.disks[1].Unfit = "hung disk"
			}
			h.rounds(20)
			if h.want("b"); !slices.Equal(h.ended, []string{"a false", "b true"}) {
				h.t.Errorf("attempts: %q", h.ended)
			}
		})
	}
}

func TestMoveThatKeepsFailingIsBlocked(t *testing.T) {
	inHost(t, "old a", []int64{1}, func(h *host) {
		h.broken = "a"
		h.rounds(200)
		if moves := h.Moves(); !strings.HasPrefix(moves[0].Obstacle, "the move to disk a failed") || len(h.ended) > 7 {
			h.t.Errorf("%+v after %d attempts", moves, len(h.ended))
		}
	})
}

func TestFailedImageWaitsForItsRebuildAndThenLeaves(t *testing.T) {
	inHost(t, "old a", []int64{1}, func(h *host) {
		h.copies[0].Unreadable = "failed"
		h.rounds(10)
		h.want("old []")
		h.rounds(30)
		h.want("old [failed]")
	})
}

func TestOrderedMoveIsCheckedAgainAndForgotten(t *testing.T) {
	inHost(t, "old a", []int64{60, 50}, func(h *host) {
		h.disks[0].Draining = false
		h.Request(h.copies[0], "a")
		h.Request(h.copies[1], "a")
		h.rounds(10)
		h.want("a old [no disk fits: too little space (a lacks 0.1 KiB)]")
		time.Sleep(blockedKept)
		h.rounds(1)
		h.want("a old")
	})
}

// relieving is rounds for a Mover that also relieves crowded disks.
func (h *host) relieving(n int) {
	h.disks[0].Draining = false
	for range n {
		h.Relieve(h.t.Context())
		h.rounds(1)
	}
}

func TestCrowdedDiskLosesOnlyAsManyCopiesAsItMust(t *testing.T) {
	inHost(t, "old a", []int64{30, 30, 20, 10}, func(h *host) {
		h.relieving(100)
		if h.want("a old old old"); len(h.ended) != 1 {
			t.Errorf("attempts: %q", h.ended)
		}
	})
}

func TestCopyWhoseMoveKeepsFailingIsLeftAloneForAWhile(t *testing.T) {
	inHost(t, "old a", []int64{60, 20}, func(h *host) {
		h.broken = "a"
		h.relieving(int(retryMax / 2 / (300 * time.Millisecond)))
		if h.want("old old"); len(h.ended) != 2*triesMax {
			t.Errorf("attempts: %q", h.ended)
		}
		h.broken = ""
		time.Sleep(retryMax)
		h.relieving(20)
		h.want("a old")
	})
}

func TestCopyStaysOnTheDiskThatOtherWorkHasReserved(t *testing.T) {
	inHost(t, "old a", []int64{60, 20}, func(h *host) {
		if _, err := h.Reservations.Take("clone", reservation.SpaceRequest{Volume: h.copies[0].ID, On: "old"}); err != nil {
			t.Fatal(err)
		}
		h.relieving(30)
		h.want("old a")
	})
}
