package overcommit

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

const mib = 1 << 20

// host has one disk of 100 MiB, and reaches no other server.
type host struct {
	limit  float64
	copies []reservation.Copy
	now    time.Duration
}

func (h *host) Disks(record.VolumeID) ([]reservation.Disk, []string) {
	return []reservation.Disk{{Disk: placement.Disk{Name: "data", TotalBytes: 100 * mib, FreeBytes: 100 * mib, Overcommit: h.limit}}}, nil
}
func (h *host) Copies() []reservation.Copy { return h.copies }
func (h *host) SpaceRequest(*Promise) (reservation.SpaceRequest, bool) {
	return reservation.SpaceRequest{}, true
}

func (h *host) has(volume byte, sizeMiB int64) {
	h.copies = []reservation.Copy{{Volume: record.VolumeID{volume}, Disk: "data", SizeBytes: sizeMiB * mib}}
}

func (h *host) guard() *Guard {
	g := &Guard{ID: record.MustServerID("a"), Server: h, Timeout: time.Hour, Reservations: reservation.New(h, func() time.Duration { return h.now })}
	g.Relay = relay.New(relay.Config{Self: g.ID, Carry: func(context.Context, record.ServerID, func(context.Context, *relay.Relay)) error {
		return errors.New("no link")
	}})
	g.Serve()
	return g
}

// holder returns a function that holds a size for a volume on h and on an absent server.
func (h *host) holder(t *testing.T) func(volume byte, sizeMiB int64) (Reservation, error) {
	g := h.guard()
	return func(volume byte, sizeMiB int64) (Reservation, error) {
		return g.Promise(t.Context(), Promise{Volume: record.VolumeID{volume}, SizeBytes: sizeMiB * mib}, []record.ServerID{record.MustServerID("b"), g.ID}, false)
	}
}

func TestHoldCountsUntilItsCommandFailsOrDies(t *testing.T) {
	for name, end := range map[string]func(*host, Reservation){
		"fails":                     func(_ *host, h Reservation) { h.End(t.Context(), errors.New("refused")) },
		"dies":                      func(h *host, _ Reservation) { h.now += reservationTime + 1 },
		"succeeds, and is reverted": func(_ *host, h Reservation) { h.End(t.Context(), nil) },
	} {
		h := &host{limit: 1}
		hold := h.holder(t)
		first, err := hold(1, 60)
		if _, second := hold(2, 41); err != nil || second == nil {
			t.Errorf("%s: got %v and %v, want the second to be refused", name, err, second)
		}
		end(h, first)
		if _, err := hold(2, 100); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestResizeCountsBeforeTheCopyHasLearnedOfIt(t *testing.T) {
	h := &host{limit: 1}
	h.has(1, 50)
	hold := h.holder(t)
	resize, err := hold(1, 90)
	resize.End(t.Context(), err)
	if _, other := hold(2, 11); err != nil || other == nil {
		t.Errorf("got %v and %v, want the second to be refused", err, other)
	}
}

func TestResizeWithAnUnknownOutcomeKeepsItsSpace(t *testing.T) {
	h := &host{limit: 1}
	h.has(1, 50)
	hold := h.holder(t)
	resize, err := hold(1, 90)
	resize.End(t.Context(), &relay.UnknownError{Text: "the master has stopped"})
	if _, other := hold(2, 11); err != nil || other == nil {
		t.Errorf("got %v and %v, want the second to be refused", err, other)
	}
}

func TestRefusalSaysWhatIsMissingAndWhatWouldFit(t *testing.T) {
	h := &host{limit: 1.5}
	h.has(1, 120)
	_, err := h.holder(t)(2, 50)
	for _, want := range []string{"disk a/data lacks 20 MiB", "at most 30 MiB", "overcommit = 1.7 "} {
		if _, ok := errors.AsType[*Error](err); !ok || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRefusalAdvisesHelmInAPodAndSystemdElsewhere(t *testing.T) {
	for kubernetes, want := range map[string]string{"": "systemctl reload", "10.96.0.1": "servers.settings"} {
		t.Setenv("KUBERNETES_SERVICE_HOST", kubernetes)
		h := &host{limit: 1}
		if _, err := h.holder(t)(1, 150); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestDiskWithoutALimitWarnsAboveTwiceItsSize(t *testing.T) {
	h := new(host)
	h.has(1, 150)
	for size, want := range map[int64]string{50: "", 60: "210 MiB are promised on disk a/data, 2.1 times its size"} {
		if got, err := h.holder(t)(2, size); err != nil || got.Warning != want {
			t.Errorf("got %q, %v, want %q", got.Warning, err, want)
		}
	}
}

func TestNewMemberNeedsSpaceForItsData(t *testing.T) {
	g := new(host).guard()
	add := func(volume byte, sizeMiB, dataMiB int64) (Reservation, error) {
		return g.Promise(t.Context(), Promise{Volume: record.VolumeID{volume}, SizeBytes: sizeMiB * mib, DataBytes: dataMiB * mib}, []record.ServerID{g.ID}, false)
	}
	if h, err := add(1, 101, 60); err != nil || !strings.Contains(h.Warning, "has space for only 100 MiB") {
		t.Errorf("a volume larger than the disk: got %q, %v, want a warning", h.Warning, err)
	}
	if _, err := add(2, 50, 50); err == nil || !strings.Contains(err.Error(), "disk a/data lacks 10 MiB") {
		t.Errorf("got %v, want a refusal, since the first member's data is still to come", err)
	}
}

// Bug: the first command after a restart had the ticket of the first before it, and replaced that booking.
func TestCommandOfARestartedServerLeavesEarlierReservations(t *testing.T) {
	g := (&host{limit: 1}).guard()
	hold := func(volume byte, sizeMiB int64) error {
		restarted := &Guard{ID: g.ID, Relay: g.Relay, Timeout: time.Hour}
		_, err := restarted.Promise(t.Context(), Promise{Volume: record.VolumeID{volume}, SizeBytes: sizeMiB * mib}, []record.ServerID{g.ID}, false)
		return err
	}
	if first, second := hold(1, 60), hold(2, 41); first != nil || second == nil {
		t.Errorf("got %v and %v, want the second to be refused", first, second)
	}
}
