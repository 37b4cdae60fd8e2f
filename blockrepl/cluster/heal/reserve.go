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
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 5 of a heal, at the chosen server: it checks its disks, and reserves space for the new copy until the copy is
// complete. The copy also takes a receive slot, because a server receives only a few copies at a time.

// The calls of a master to a server that may become a member.
var (
	loadRoute    = route[loadQuery, offer]("load")           // asks for the server's load, and whether it can take a copy
	reserveRoute = route[Reservation, offer]("reserve")      // asks the server to reserve space and a receive slot for a new copy
	releaseRoute = route[Reservation, relay.None]("release") // frees the reserved space and the receive slot
)

// loadQuery asks a server for its load and whether it can take a copy. The answer is an offer.
type loadQuery struct {
	For     Reservation `json:"room,omitzero"` // only Volume is used: its former copy counts as free space
	Resyncs bool        `json:"resyncs,omitempty"`
}

// offer says whether a server can take another copy.
type offer struct {
	Profile Profile        `json:"profile,omitzero"`
	Load    placement.Load `json:"load,omitzero"`
	Unfit   string         `json:"unfit,omitempty"`
	Resyncs *Resyncs       `json:"resyncs,omitempty"`
	// Overcommitted names the disk on which space was reserved, if the new copy exceeds that disk's overcommit limit.
	Overcommitted string `json:"overcommitted,omitempty"`
	// Cramped names the disk on which space was reserved, if that disk has no overcommit limit and too little free
	// space for the volume's full size.
	Cramped string `json:"cramped,omitempty"`
}

// Reservation is a request to hold space for a new member.
type Reservation struct {
	Volume record.VolumeID `json:"volume"`
	Bytes  int64           `json:"bytes,omitempty"`
	// Epoch and Number identify the roster before the move.
	Epoch  record.Epoch `json:"epoch,omitzero"`
	Number uint64       `json:"number,omitempty"`
	// Witness is set if the server is the volume's witness, and is to become a copy.
	Witness bool `json:"witness,omitempty"`
	// Tags, SizeBytes and Heal choose the disk of a copy; see placement.Request.
	Tags      []string `json:"tags,omitempty"`
	SizeBytes int64    `json:"size_bytes,omitempty"`
	Heal      bool     `json:"heal,omitempty"`
}

// receiveSlot is the permission for one of the few copies that this server receives at a time. The reservation ledger
// holds the copy's space.
type receiveSlot struct {
	Reservation
	until time.Duration
}

func receiveSlotKey(volume record.VolumeID) string { return reservation.Key("heal", volume) }

// endReceiveSlotLocked frees a volume's receive slot, if it has one, and releases its reserved space.
func (h *Healer) endReceiveSlotLocked(volume record.VolumeID) {
	delete(h.receiveSlots, volume)
	h.Reservations.Return(receiveSlotKey(volume))
}

// load returns this server's profile and load, less the space that it has promised. The free space includes a
// former copy of the given volume, which a new copy would overwrite.
func (h *Healer) load(_ context.Context, q loadQuery) (r offer, err error) {
	if q.Resyncs {
		r.Resyncs = h.resyncs()
	}
	volume := q.For.Volume
	r.Load, r.Unfit = h.Storage.Load(volume)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.completeLocked(&r, volume)
	if r.Load.Busy && !volume.IsZero() {
		h.checkDisksLocked() // a hung disk never frees its receive slots, so detect it before masters queue for them
	}
	return r, nil
}

// completeLocked adds this server's profile to an offer, and whether the server is busy or unfit. The given volume's
// own receive slot does not make the server busy.
func (h *Healer) completeLocked(r *offer, volume record.VolumeID) {
	receiveSlots := len(h.receiveSlots)
	if h.receiveSlots[volume] != nil {
		receiveSlots--
	}
	r.Profile = h.profileLocked(h.ID)
	r.Load.Busy = receiveSlots >= h.settings.MovesPerServer
	if c := h.diskCheck; c != nil && c.ended == 0 && h.Monotonic()-c.began > askTimeouts*h.PeerTimeout {
		r.Unfit = errDiskHangs.Error()
	}
	if why := r.Profile.unfit(); why != "" {
		r.Unfit = why
		r.Load.Full = false
	}
}

// reserve answers a master that wants to put a new copy on this server, with this server's load. Unless this server is
// unfit or busy, it also reserves the copy's space, and one of the few slots for incoming copies.
func (h *Healer) reserve(ctx context.Context, want *Reservation) (r offer) {
	refusal := cmp.Or(h.checkDisks(ctx), h.checkNotRunning(ctx, want))
	r.Load, r.Unfit = h.Storage.Load(want.Volume)
	t := h.beginReceiveSlot(&r, want, refusal)
	if t == nil || want.Bytes == 0 && want.SizeBytes == 0 { // a witness needs no disk
		return r
	}
	q := placement.Request{Tags: want.Tags, Bytes: want.Bytes, SizeBytes: want.SizeBytes, Heal: want.Heal}
	disk, err := h.Reservations.Take(receiveSlotKey(want.Volume), reservation.SpaceRequest{Volume: want.Volume, Request: q})
	none, _ := errors.AsType[*placement.NoDiskError](err)
	switch {
	case none != nil:
		r.Unfit = none.Closest().Why
	case err != nil:
		r.Unfit = err.Error()
	case disk.Excess(want.SizeBytes) > 0:
		r.Overcommitted = disk.Name
	case disk.Cramped(want.SizeBytes) && disk.Overcommit == 0:
		r.Cramped = disk.Name
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// The master released the slot meanwhile, or no space could be reserved.
	if now := h.receiveSlots[want.Volume]; now == nil || now == t && err != nil {
		h.endReceiveSlotLocked(want.Volume)
	}
	return r
}

// beginReceiveSlot completes the offer r and gives the volume a receive slot. It returns nil instead if this server is
// unfit or busy.
func (h *Healer) beginReceiveSlot(r *offer, want *Reservation, refusal error) *receiveSlot {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endReceiveSlotLocked(want.Volume)
	h.completeLocked(r, want.Volume)
	if r.Unfit == "" && refusal != nil {
		r.Unfit = refusal.Error()
	}
	if r.Unfit == "" && !r.Load.Busy {
		h.receiveSlots[want.Volume] = &receiveSlot{*want, h.Monotonic() + reservationTime}
		h.roundJob.Wake()
	}
	return h.receiveSlots[want.Volume]
}

// checkNotRunning returns an error if a copy of the volume with data still runs on this server, because a new copy
// would overwrite it. A copy that was replaced will soon be set aside. If the operator removed the copy from the
// volume, the operator decides what happens to its data. An invited copy runs only because an earlier attempt chose it.
func (h *Healer) checkNotRunning(ctx context.Context, want *Reservation) error {
	if want.Witness {
		return nil
	}
	for _, o := range observe(ctx, h.find(want.Volume)) {
		switch _, member := o.status.Config.Member(h.ID); {
		case o.status.Blank, h.Lifecycle.IsInvited(want.Volume):
		case member || slices.Contains(o.status.Config.Evicted, h.ID):
			return errors.New("has a former copy")
		default:
			return errors.New(placement.RemovedMember)
		}
	}
	return nil
}

// incoming returns the local volumes that hold a receive slot, because their data is being copied to this server.
func (h *Healer) incoming() []Volume {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.find(slices.Collect(maps.Keys(h.receiveSlots))...)
}

// find returns those of the volumes that run here.
func (h *Healer) find(ids ...record.VolumeID) []Volume {
	if len(ids) == 0 {
		return nil
	}
	return slices.DeleteFunc(h.volumes(), func(v Volume) bool { return !slices.Contains(ids, v.ID()) })
}

// watchReceiveSlotsLocked renews the receive slots of the copies that are still arriving, and frees those of moves that
// have ended or timed out.
func (h *Healer) watchReceiveSlotsLocked(now time.Duration, volumes []observed) {
	for i := range volumes {
		o := &volumes[i]
		r := &o.status.Config.Roster
		held := h.receiveSlots[o.ID()]
		switch arriving := r.Move.To == h.ID || held != nil && held.Witness && slices.Contains(r.OutOfSync(), h.ID); {
		case arriving && (o.status.Resync == nil || o.mayBeReplaced()):
		case arriving && held == nil: // this server has restarted during the move, and so lost the slot
			h.receiveSlots[o.ID()] = &receiveSlot{Reservation{Volume: o.ID()}, now + reservationTime}
		case arriving:
			held.until = now + reservationTime
		case held != nil && r.Compare(&roster.Roster{Epoch: held.Epoch, Number: held.Number}) > 0:
			h.endReceiveSlotLocked(o.ID())
		}
	}
	for id, t := range h.receiveSlots {
		if now > t.until {
			h.endReceiveSlotLocked(id)
		}
	}
}

// reserveResyncsLocked reserves space for the incoming resyncs that have no reservation: those that began before this
// server started, and those of members that were absent. It asks the volumes' masters, because only they know the
// amount of data.
func (h *Healer) reserveResyncsLocked(volumes []observed) {
	var masters []record.ServerID
	unreserved := map[record.VolumeID]bool{}
	reserved := sync.OnceValue(h.Reservations.ReservedByVolume)
	for _, o := range volumes {
		master := o.status.Config.Master()
		if p := h.peers[master]; o.status.Resync == nil || o.pinned != "" || p == nil || !p.reachable() {
			continue
		}
		if self, member := o.status.Config.Member(h.ID); member && self.Role != roster.Witness && reserved()[o.ID()].DataBytes == 0 {
			unreserved[o.ID()], masters = true, append(masters, master)
		}
	}
	if len(masters) == 0 {
		return
	}
	slices.SortFunc(masters, record.ServerID.Compare)
	h.reserveJob.Offer(0, func(ctx context.Context) error {
		// Errors are ignored, because the next round asks again.
		replies := askAll(ctx, h, reportRoute, slices.Compact(masters), Query{Member: h.ID}).Answers()
		disks := h.diskOfEach()
		for _, r := range replies {
			for _, v := range r.Led {
				if unreserved[v.ID] && disks[v.ID] != "" {
					h.Reservations.Expect(v.ID, disks[v.ID], v.DataBytes)
				}
			}
		}
		return nil
	})
}

// diskCheck is a test write to the server's disks. A server without volumes writes nothing else, so its disk could hang
// or fail unnoticed.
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
	ctx, cancel := context.WithTimeout(ctx, askTimeouts*h.PeerTimeout*3/4)
	defer cancel()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return errDiskHangs
	}
}

// checkDisksLocked starts a test write and returns it, unless one is running or has just succeeded; then it returns
// that one. So a disk that is merely slow passes at the master's next attempt.
func (h *Healer) checkDisksLocked() *diskCheck {
	now := h.Monotonic()
	if c := h.diskCheck; c != nil && (c.ended == 0 || c.err == nil && now-c.ended < 2*(c.ended-c.began)) {
		return c
	}
	c := &diskCheck{began: now, done: make(chan struct{})}
	h.diskCheck = c
	h.Jobs.Go(func(context.Context) {
		var err error
		for _, dir := range []string{h.JournalHome(), h.ImageDir()} { // a new member writes to both the journal's and the images' directory
			if e := h.writeProbe(filepath.Join(dir, probeFile)); e != nil {
				h.Logger.Warn("this server cannot take a volume, because a test write failed", "err", e)
				err = errors.New("unwritable disk")
			}
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		c.ended = max(h.Monotonic(), 1)
		c.err = err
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
