package reservation

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// host has the disks one and two, of 100 bytes each. The journal shares the file system of one.
type host struct {
	copies []Copy
	now    time.Duration
}

func (h *host) Copies() []Copy { return h.copies }

func (h *host) used(disk string) (bytes int64) {
	for _, c := range h.copies {
		if c.Disk == disk {
			bytes += c.UsedBytes
		}
	}
	return bytes
}

func (h *host) Disks(record.VolumeID) (list []Disk, _ []string) {
	for i, name := range []string{"one", "two", Journal} {
		used := h.used(name)
		list = append(list, Disk{placement.Disk{Name: name, TotalBytes: 100, FreeBytes: 100 - used}, used, uint64(1 + i%2)})
	}
	return list, nil
}

func (h *host) ledger() *Ledger { return New(h, func() time.Duration { return h.now }) }

func request(volume byte, bytes int64) SpaceRequest {
	return SpaceRequest{Volume: record.VolumeID{volume}, Request: placement.Request{Bytes: bytes, SizeBytes: bytes}}
}

func take(t *testing.T, b *Ledger, key string, c SpaceRequest) {
	t.Helper()
	if _, err := b.Take(key, c); err != nil {
		t.Fatal(err)
	}
}

// wantOne checks the first disk.
func wantOne(t *testing.T, b *Ledger, when string, free, promised int64) {
	t.Helper()
	if d := b.Forecast(record.VolumeID{}).Disks()[0]; d.FreeBytes != free || d.SizeBytes != promised {
		t.Errorf("%s: %d bytes are free and %d promised, want %d and %d", when, d.FreeBytes, d.SizeBytes, free, promised)
	}
}

func TestConcurrentClaimsNeverGetTheSameBytes(t *testing.T) {
	b := new(host).ledger()
	var granted atomic.Int64
	var all sync.WaitGroup
	for i := range byte(20) {
		all.Go(func() {
			if _, err := b.Take(Key("work", i), request(i+1, 30)); err == nil {
				granted.Add(1)
			}
		})
	}
	if all.Wait(); granted.Load() != 6 {
		t.Errorf("%d claims of 30 bytes fit on two disks of 100, want 6", granted.Load())
	}
}

func TestPlanGetsWhatItsExecutionGetsAndReservesNothing(t *testing.T) {
	b := new(host).ledger()
	plan := b.Forecast(record.VolumeID{})
	for i, bytes := range []int64{60, 70, 50, 30, 40, 1} {
		planned, planErr := plan.Take(request(byte(i+1), bytes))
		got, err := b.Take(Key("work", i), request(byte(i+1), bytes))
		if planned.Name != got.Name || planned.FreeBytes != got.FreeBytes || (planErr == nil) != (err == nil) {
			t.Errorf("%d bytes: planned %+v, %v; got %+v, %v", bytes, planned, planErr, got, err)
		}
	}
}

func TestKeptEntryLastsUntilItsCopyIsComplete(t *testing.T) {
	h := new(host)
	b := h.ledger()
	take(t, b, "rebuild", request(1, 60))
	wantOne(t, b, "before the image exists", 40, 60)
	h.copies = []Copy{{Volume: record.VolumeID{1}, Disk: "one", SizeBytes: 60, UsedBytes: 20}}
	b.Keep("rebuild")
	h.now += 10 * keptTime
	wantOne(t, b, "in a long resync", 40, 60)
	h.copies[0].Complete = true
	wantOne(t, b, "after it", 80, 60)
	if disk := b.ReservedByVolume()[record.VolumeID{1}].Disk; disk != "" {
		t.Errorf("space is still booked on %s", disk)
	}
}

func TestEveryEntryEnds(t *testing.T) {
	for name, end := range map[string]func(*host, *Ledger){
		"it is returned":          func(_ *host, b *Ledger) { b.Return("work") },
		"its owner dies":          func(h *host, _ *Ledger) { h.now += time.Hour + 1 },
		"its volume is removed":   func(h *host, b *Ledger) { h.copies = nil; b.Keep("work") },
		"its copy goes elsewhere": func(h *host, b *Ledger) { b.Keep("work"); h.now += keptTime + 1 },
	} {
		h := &host{copies: []Copy{{Volume: record.VolumeID{1}, Disk: "two"}}}
		b, c := h.ledger(), request(1, 60)
		c.Lease = time.Hour
		take(t, b, "work", c)
		take(t, b, "work", c) // a retry does not count twice
		wantOne(t, b, "before "+name, 40, 60)
		end(h, b)
		wantOne(t, b, "after "+name, 100, 0)
	}
}

func TestSnapshotsAndImagesShareTheirFileSystem(t *testing.T) {
	b := new(host).ledger()
	var arrived int64
	take(t, b, "bookmark", SpaceRequest{On: Journal, Request: placement.Request{Bytes: 50}, Arrived: func() int64 { return arrived }})
	wantOne(t, b, "during the fetch", 50, 0)
	arrived = 10
	c := request(1, 30)
	c.Except = []string{"two"}
	take(t, b, "heal", c)
	if s := b.Forecast(record.VolumeID{}); s.Coming(Journal) != 70 || s.Coming("two") != 0 || len(s.Disks()) != 2 {
		t.Errorf("got %+v, want 70 bytes on their way to the journal's file system alone", s.rows)
	}
}

func TestRefusedRequestReservesNothing(t *testing.T) {
	b, c := new(host).ledger(), request(1, 60)
	refusal := errors.New("refused")
	c.Accept = func(Grant) error { return refusal }
	if _, err := b.Take("work", c); !errors.Is(err, refusal) {
		t.Errorf("got %v", err)
	}
	wantOne(t, b, "after the refusal", 100, 0)
}
