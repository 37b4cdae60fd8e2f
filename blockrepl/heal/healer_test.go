package heal

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// emptyHost has 100 free bytes, no volumes, and a peer b that is away. Package bubble tests whole servers.
type emptyHost struct{}

func (emptyHost) Links() map[record.ServerID]Link { return map[record.ServerID]Link{id("b"): {}} }
func (emptyHost) Volumes() []Volume               { return nil }
func (emptyHost) Unserved() []string              { return nil }
func (emptyHost) Event(client.StateChange)        {}
func (emptyHost) Load() (placement.Load, string)  { return placement.Load{FreeBytes: 100}, "" }

func (emptyHost) Post(context.Context, record.ServerID, string, any, any) error { return os.ErrClosed }

func healerIn(dir string, now *time.Duration) *Healer {
	return New(Options{ID: id("a"), Host: emptyHost{}, Data: dir, Files: datadir.OSFiles{}, PeerTimeout: time.Second,
		Clock: func() time.Duration { return *now }, Logger: slog.New(slog.DiscardHandler)}, Settings{})
}

func TestReservationsHoldRoomAndTurnsForAMinute(t *testing.T) {
	var now time.Duration
	h := healerIn(t.TempDir(), &now)
	reserve := func(volume byte, bytes int64, unfit string, busy bool) {
		t.Helper()
		h.round(t.Context())
		if r := h.offer(t.Context(), &Room{Volume: record.VolumeID{volume}, Bytes: bytes}); r.Unfit != unfit || r.Load.Busy != busy {
			t.Errorf("got %+v, want unfit %q, busy %v", r, unfit, busy)
		}
	}
	reserve(1, 60, "", false)
	reserve(1, 60, "", false) // a retry does not count twice
	reserve(2, 41, "too little room", false)
	reserve(2, 30, "", false)
	now += time.Minute
	reserve(3, 1, "", true)
	now++
	reserve(3, 100, "", false)
	h.setDraining(true)
	reserve(4, 0, "draining", false)
	h.Door = true
	reserve(4, 0, "only a door", false)
}

func TestFleetFileIsAsItWas(t *testing.T) {
	dir, now := t.TempDir(), new(time.Duration)
	h := healerIn(dir, now)
	for _, q := range []Request{
		{Do: doAnnounce, Profile: Profile{Place: map[string]string{"zone": "north"}, Tags: []string{"ssd"}}},
		{Do: doOrder, Orders: map[record.ServerID]Order{id("b"): OrderAll}},
		{Do: doDrain, Profile: Profile{Draining: true}},
	} {
		q.From = id("b")
		if _, err := h.Serve(t.Context(), q); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(dir, "fleet")
	got, _ := os.ReadFile(path)
	if want, err := os.ReadFile("testdata/fleet"); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("got %q, want %q; %v", got, want, err)
	}
	if h = healerIn(dir, now); !h.Profile(id("a")).Draining || h.Profile(id("b")).Place["zone"] != "north" || h.stored.Orders[id("b")] != OrderAll {
		t.Errorf("after a restart: %+v", h.stored)
	}
	if err := os.WriteFile(path, bytes.Replace(got, []byte("north"), []byte("south"), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	if h = healerIn(dir, now); len(h.stored.Profiles) > 0 {
		t.Errorf("a damaged file is believed: %+v", h.stored)
	}
}
