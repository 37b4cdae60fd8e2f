package heal

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 5 of a heal, at the chosen server: it checks its disks, and holds space for the new member until that is
// complete. The server receives only a few copies at a time, and this one counts among them.

// Reservation is a request to hold space for a new member.
type Reservation struct {
	Volume record.VolumeID `json:"volume"`
	Bytes  int64           `json:"bytes,omitempty"`
	// Epoch and Number identify the roster before the move.
	Epoch  record.Epoch `json:"epoch,omitzero"`
	Number uint64       `json:"number,omitempty"`
	// Witness is set if the server is the volume's witness, and is to become a copy.
	Witness bool `json:"witness,omitempty"`
	// Tags, SizeBytes and Heal choose the disk of a copy; see placement.Request. Masters of 0.2.0 send none of them.
	Tags      []string `json:"tags,omitempty"`
	SizeBytes int64    `json:"size_bytes,omitempty"`
	Heal      bool     `json:"heal,omitempty"`
}

type heldReservation struct {
	Reservation
	until time.Duration
	disk  string // "" for a witness, and after a restart
}

// load returns this server's profile and load, less the space that it has promised. The free space includes a
// former copy of the given volume, which a new copy would overwrite.
func (h *Healer) load(volume record.VolumeID) Reply {
	r := h.loadBesideMoves(volume)
	h.mover.Charge(r.Load.Disks)
	return r
}

// loadBesideMoves is load without the moves between this server's disks.
func (h *Healer) loadBesideMoves(volume record.VolumeID) (r Reply) {
	r.Load, r.Unfit = h.Host.Load(volume)
	arrived := h.arrived()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.deductLocked(&r, volume, arrived)
	if r.Load.Busy && !volume.IsZero() {
		h.checkDisksLocked() // the turns of a hung disk never end, and masters must not queue for them
	}
	return r
}

// deductLocked completes a reply with the reservations of the volumes other than the given one.
func (h *Healer) deductLocked(r *Reply, volume record.VolumeID, arrived map[record.VolumeID]arrival) {
	turns := 0
	for id, held := range h.reservations {
		if id == volume {
			continue
		}
		a := arrived[id]
		missing := max(0, held.Bytes-a.bytes)
		r.Load.FreeBytes, turns = max(0, r.Load.FreeBytes-missing), turns+1
		if d := placement.FindDisk(r.Load.Disks, cmp.Or(a.disk, held.disk)); d != nil {
			if d.FreeBytes = max(0, d.FreeBytes-missing); a.disk == "" { // otherwise the load includes its image
				d.SizeBytes += held.SizeBytes
			}
		}
	}
	r.Profile, r.Load.Busy = h.profileLocked(h.ID), turns >= h.settings.MovesPerServer
	if c := h.diskCheck; c != nil && c.ended == 0 && h.Clock()-c.began > askTimeouts*h.PeerTimeout {
		r.Unfit = errDiskHangs.Error()
	}
	if why := r.Profile.unfit(); why != "" {
		r.Unfit, r.Load.Full = why, false
	}
}

// reserve is load, but if the reply is neither unfit nor busy, the space is now reserved.
func (h *Healer) reserve(ctx context.Context, want *Reservation) (r Reply) {
	refusal := cmp.Or(h.checkDisks(ctx), h.makeWay(ctx, want))
	r.Load, r.Unfit = h.Host.Load(want.Volume)
	r.Swaps = true
	h.mover.Charge(r.Load.Disks)
	arrived := h.arrived()
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.reservations, want.Volume)
	switch h.deductLocked(&r, want.Volume, arrived); {
	case r.Unfit != "":
	case refusal != nil:
		r.Unfit = refusal.Error()
	case r.Load.Busy:
	default:
		if disk := want.chooseDisk(&r); r.Unfit == "" {
			h.reservations[want.Volume] = &heldReservation{*want, h.Clock() + reservationTime, disk}
			signal(h.wake)
		}
	}
	return r
}

// chooseDisk returns the disk for the new member, or sets r.Unfit. A witness gets none.
func (want *Reservation) chooseDisk(r *Reply) string {
	if want.Bytes == 0 && want.SizeBytes == 0 {
		return ""
	}
	q := placement.Request{Tags: want.Tags, Bytes: want.Bytes, SizeBytes: want.SizeBytes, Heal: want.Heal}
	d, err := placement.ChooseDisk((&placement.Server{Load: r.Load}).AllDisks(), r.Profile.Tags, q)
	if none := new(placement.NoDiskError); errors.As(err, &none) {
		r.Unfit = none.Closest().Why
	} else if d.Excess(want.SizeBytes) > 0 {
		r.Overcommitted = d.Name
	}
	return d.Name
}

// ReservedDisk returns the disk on which this server holds space for a new copy of the volume, or "".
func (h *Healer) ReservedDisk(volume record.VolumeID) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if held := h.reservations[volume]; held != nil {
		return held.disk
	}
	return ""
}

// makeWay returns an error if the volume still runs here. A copy that was replaced is set aside first.
func (h *Healer) makeWay(ctx context.Context, want *Reservation) error {
	running := func() []observed {
		return slices.DeleteFunc(observe(ctx, h.find(want.Volume)), func(o observed) bool { return o.status.Blank || want.Witness })
	}
	if list := running(); len(list) > 0 {
		if h.confirmReplaced(ctx, list); len(running()) > 0 {
			return errors.New("has a former copy") // the operator removed it from the volume, and decides about the data
		}
	}
	return nil
}

// arrival is the image of an incoming copy so far.
type arrival struct {
	bytes int64
	disk  string
}

func (h *Healer) arrived() map[record.VolumeID]arrival {
	arrived, disks := map[record.VolumeID]arrival{}, sync.OnceValue(h.diskOfEach)
	for _, v := range h.incoming() {
		arrived[v.ID()] = arrival{v.DataBytes(), disks()[v.ID()]}
	}
	return arrived
}

// incoming returns the local volumes that hold a reservation.
func (h *Healer) incoming() []Volume {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.find(slices.Collect(maps.Keys(h.reservations))...)
}

// find returns those of the volumes that run here.
func (h *Healer) find(ids ...record.VolumeID) []Volume {
	if len(ids) == 0 {
		return nil
	}
	return slices.DeleteFunc(h.Host.Volumes(), func(v Volume) bool { return !slices.Contains(ids, v.ID()) })
}

// watchReservationsLocked renews the reservations of copies that are arriving, and ends the others.
func (h *Healer) watchReservationsLocked(now time.Duration, volumes []observed) {
	for i := range volumes {
		o := &volumes[i]
		r, held := &o.status.Config.Roster, h.reservations[o.ID()]
		switch arriving := r.Move.To == h.ID || held != nil && held.Witness && slices.Contains(r.OutOfSync(), h.ID); {
		case arriving && (o.status.Resync == nil || o.mayBeReplaced()):
		case arriving && held == nil: // this server has restarted, and no longer knows how much is to come
			h.reservations[o.ID()] = &heldReservation{Reservation{Volume: o.ID(), Bytes: o.status.Size}, now + reservationTime, ""}
		case arriving:
			held.until = now + reservationTime
		case held != nil && r.Compare(&roster.Roster{Epoch: held.Epoch, Number: held.Number}) > 0:
			delete(h.reservations, o.ID())
		}
	}
	maps.DeleteFunc(h.reservations, func(_ record.VolumeID, r *heldReservation) bool { return now > r.until })
}

// diskCheck is a test write to the server's disks. A spare writes nothing else, so its disk can hang or fail
// unnoticed.
type diskCheck struct {
	began, ended time.Duration // ended is 0 while it runs
	err          error
	done         chan struct{}
}

var errDiskHangs = errors.New("disk does not answer")

// checkDisks returns an error unless a test write succeeds in time.
func (h *Healer) checkDisks(ctx context.Context) error {
	h.mu.Lock()
	c := h.checkDisksLocked()
	h.mu.Unlock()
	sleep(ctx, askTimeouts*h.PeerTimeout*3/4, c.done)
	select {
	case <-c.done:
		return c.err
	default:
		return errDiskHangs
	}
}

// checkDisksLocked starts a check, unless one is running or has just succeeded. A disk that is merely slow thus
// passes at the master's next attempt.
func (h *Healer) checkDisksLocked() *diskCheck {
	now := h.Clock()
	if c := h.diskCheck; c != nil && (c.ended == 0 || c.err == nil && now-c.ended < 2*(c.ended-c.began)) {
		return c
	}
	c := &diskCheck{began: now, done: make(chan struct{})}
	h.diskCheck = c
	h.Host.Go(func(context.Context) {
		var err error
		for _, dir := range h.Disks {
			if e := h.writeProbe(filepath.Join(dir, probeFile)); e != nil {
				h.Logger.Warn("this server cannot take a volume, because a test write failed", "err", e)
				err = errors.New("unwritable disk")
			}
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		c.ended, c.err = max(h.Clock(), 1), err
		close(c.done)
	})
	return c
}

func (h *Healer) writeProbe(path string) error {
	f, err := h.Files.Create(path)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte{0}, 0)
	return errors.Join(err, f.Sync(), f.Close(), h.Files.Remove(path))
}
