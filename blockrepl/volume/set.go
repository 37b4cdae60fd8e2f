package volume

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's start and stop, and package lifecycle. Does: adds, replaces and ends the volumes of a
// running server. Goes to: the open links, over which each added volume sends its status to its peers.

// volumeSet is an immutable set of a server's volumes.
type volumeSet struct {
	list   []*Volume          // in the order of the options
	peers  []peer.Volume      // the volumes of list, as the links see them
	byName map[string]*Volume // also by old names that still work
	byTag  map[uint64]*Volume
	byPath map[string]*Volume // of the image
	byID   map[record.VolumeID]*Volume
	// withoutID has the volumes that a [[volume]] section had yet to create when they entered the set. They get their
	// ids later.
	withoutID []*Volume
}

func newVolumeSet(list []*Volume) *volumeSet {
	n := len(list)
	set := &volumeSet{byName: make(map[string]*Volume, n), byTag: make(map[uint64]*Volume, n), byPath: make(map[string]*Volume, n),
		byID: make(map[record.VolumeID]*Volume, n)}
	for _, v := range list {
		set.add(v)
	}
	return set
}

// with returns the set with one more volume. It reads none of the other volumes.
func (set *volumeSet) with(v *Volume) *volumeSet {
	if len(set.list) == 0 {
		return newVolumeSet([]*Volume{v})
	}
	next := &volumeSet{list: slices.Clip(set.list), peers: slices.Clip(set.peers), withoutID: slices.Clip(set.withoutID),
		byName: maps.Clone(set.byName), byTag: maps.Clone(set.byTag), byPath: maps.Clone(set.byPath), byID: maps.Clone(set.byID)}
	next.add(v)
	return next
}

// add adds a volume to the set in place. The set must not be published yet.
func (set *volumeSet) add(v *Volume) {
	set.list = append(set.list, v)
	set.peers = append(set.peers, peerAdapter{v})
	for _, old := range v.names.Load().also {
		if other := set.byName[old]; other == nil || other.Name() != old { // current names take precedence
			set.byName[old] = v
		}
	}
	set.byName[v.Name()] = v
	set.byTag[v.tag] = v
	// A witness may become a copy and so keeps its default path; another volume may use its device until then.
	if set.byPath[v.opt.Image] == nil && (!v.witness || v.InDataDir()) {
		set.byPath[v.opt.Image] = v
	}
	if id := v.ID(); id.IsZero() {
		set.withoutID = append(set.withoutID, v)
	} else if set.byID[id] == nil {
		set.byID[id] = v
	}
}

// volumesNow returns the current set, which is empty before Start.
func (h *Host) volumesNow() *volumeSet {
	if set := h.set.Load(); set != nil {
		return set
	}
	return new(volumeSet)
}

// All returns the current volumes, in the order of the configuration. The slice is read-only.
func (h *Host) All() []*Volume { return h.volumesNow().list }

// ByName returns the volume that clients open under that name, or nil.
func (h *Host) ByName(name string) *Volume { return h.volumesNow().byName[name] }

// ByTag returns the volume that has the tag in messages between servers, or nil.
func (h *Host) ByTag(tag uint64) *Volume { return h.volumesNow().byTag[tag] }

// ByID returns the volume with that id, or nil.
func (h *Host) ByID(id record.VolumeID) *Volume {
	set := h.volumesNow()
	if v := set.byID[id]; v != nil {
		return v
	}
	for _, v := range set.withoutID {
		if v.ID() == id {
			return v
		}
	}
	return nil
}

// Uncreated returns the volumes that [[volume]] sections have yet to create.
func (h *Host) Uncreated() []*Volume {
	return slices.DeleteFunc(slices.Clone(h.volumesNow().withoutID), func(v *Volume) bool { return !v.ID().IsZero() })
}

// ImageOf returns the name of the volume whose image is at path, or "".
func (h *Host) ImageOf(path string) string {
	if v := h.volumesNow().byPath[path]; v != nil {
		return v.Name()
	}
	return ""
}

// Leading counts the volumes of which this server appears to be the master; see State.Leads.
func (h *Host) Leading() (n int) {
	for _, v := range h.All() {
		if v.published.epoch.Load().Server == h.ID {
			n++
		}
	}
	return n
}

// changed tells the catalog and the reservation ledger that a volume has entered or left the set, or has another roster
// or size.
func (h *Host) changed(v *Volume) {
	h.Reservations.Changed(v.ID())
	h.Catalog.Changed(v.ID())
}

// Open opens each volume's log and image. One failure does not affect the other volumes, and images are retried. If
// every volume fails permanently, Open fails, so that the operator notices immediately.
func (h *Host) Open(volumes []Options) error {
	logs, err := h.FindLogs(h.Logger)
	if err != nil {
		return err
	}
	h.Logs.Store(logs)
	var broken []error
	var list []*Volume
	for _, opt := range volumes {
		v, err := newVolume(h, opt)
		if err != nil && !v.fault.retrying() {
			broken = append(broken, err)
		}
		list = append(list, v)
		if h.Disks.Several() { // publish it now, because the choice of a disk for the next volume must count it
			h.set.Store(h.volumesNow().with(v))
			h.changed(v)
			h.endPlacing(v.Path())
		}
	}
	h.set.Store(newVolumeSet(list))
	h.Reservations.Changed(record.VolumeID{})
	if len(broken) == len(list) {
		return errors.Join(broken...)
	}
	return nil
}

const marksUnwritten = "marks not written"

// Start starts the volumes that Open has opened, and then the links.
func (h *Host) Start(ctx context.Context) error {
	h.lasting = h.Jobs.Part(nil, h.Logger)
	marks := h.lasting.Add(jobs.Kind{Name: "save high-water marks", Routine: true, Gap: datadir.HighWaterEvery, Retry: jobs.Steady(datadir.HighWaterEvery), Warn: marksUnwritten},
		func(context.Context) error { return h.Data.HighWater.Write() })
	h.Data.HighWater.Watch(marks.Wake)
	var check *jobs.Job
	check = h.lasting.Add(jobs.Kind{Name: "watch space", Routine: true, Every: space.Every}, func(context.Context) error {
		if ample := h.Space.Check(); ample {
			check.MarkIdle()
		}
		return nil
	})
	check.Wake() // the shares of free space that were computed during the start did not count all volumes
	h.lasting.Start()
	if h.hasRealFiles() {
		h.fileCheckJob = h.Jobs.Add(jobs.Kind{Name: "watch files", Routine: true, Every: fileCheckEvery}, h.checkFiles)
		h.fileCheckJob.Wake()
	}
	for _, v := range h.All() {
		v.start()
	}
	if err := h.Links.Start(ctx); err != nil {
		return err
	}
	for _, v := range h.All() {
		h.Retry(v)
	}
	return nil
}

// Add opens and starts a volume. If it cannot be opened, it is added nevertheless, as failed, and returned with the
// error. If the server is stopping, Add returns nil and ErrStopped.
func (h *Host) Add(o Options) (*Volume, error) {
	v, err := newVolume(h, o)
	defer h.endPlacing(v.Path())
	added := false
	h.Links.Exchange(func() peer.Volume {
		if h.Running.Err() != nil {
			return nil
		}
		added = true
		h.set.Store(h.volumesNow().with(v))
		h.changed(v)
		v.start()
		return peerAdapter{v}
	})
	if !added {
		v.stop(false)
		return nil, ErrStopped
	}
	return v, err
}

// Call gives a running volume the current and earlier names in its catalog entry, as after a rename.
func (h *Host) Call(e *datadir.Entry) {
	h.Links.Exchange(func() peer.Volume {
		v := h.ByID(e.UUID)
		if v == nil {
			return nil
		}
		v.names.Store(namesOf(&Options{Name: e.Name, Former: e.Former, Also: e.Also}))
		h.set.Store(newVolumeSet(h.All()))
		h.changed(v)
		v.reporter.describer.job.Wake()
		return nil
	})
}

// End stops the volume that the function which returns, even if it is in use. It calls the function then with the
// volume's last state, before the server can shut down. End returns false if there is no such volume, or the server is
// already stopping.
func (h *Host) End(which func() *Volume, then func(Life)) bool {
	var done chan struct{}
	var replaced *Volume
	h.Links.Exchange(func() peer.Volume {
		v := which()
		if h.Running.Err() != nil || v == nil {
			return nil
		}
		if !v.replacing.TryLock() {
			replaced = v
			return nil
		}
		defer v.replacing.Unlock()
		h.set.Store(newVolumeSet(slices.DeleteFunc(slices.Clone(h.All()), func(o *Volume) bool { return o == v })))
		h.changed(v)
		done = make(chan struct{})
		h.Jobs.Go(func(context.Context) { // as a job, so that Stop waits for it
			defer close(done)
			v.stop(true)
			h.Links.Forget(peerAdapter{v})
			status := v.rep.Status(h.Clock()) // safe, because the volume's loop has ended
			then(v.life(&status))
		})
		return nil
	})
	if replaced != nil {
		replaced.awaitReplacement()
		return h.End(which, then)
	}
	if done == nil {
		return false
	}
	<-done
	return true
}

// replace replaces v by the volume that successor returns, and starts and returns the new volume. successor runs outside
// Links.Exchange, because it may wait for a disk. replace does nothing and returns nil if ctx has ended, the server
// is stopping, or v was removed.
func (h *Host) replace(ctx context.Context, v *Volume, successor func() *Volume) *Volume {
	v.replacing.Lock()
	defer v.replacing.Unlock()
	running := false
	h.Links.Exchange(func() peer.Volume { // waits for the exchange that starts v
		running = ctx.Err() == nil && h.Running.Err() == nil && slices.Contains(h.All(), v)
		return nil
	})
	if !running {
		return nil
	}
	again := successor()
	defer h.endPlacing(again.Path())
	h.Links.Exchange(func() peer.Volume {
		again.names.Store(v.names.Load()) // v may have been renamed meanwhile
		list := slices.Clone(h.All())
		list[slices.Index(list, v)] = again
		h.set.Store(newVolumeSet(list))
		h.changed(again)
		again.start()
		return peerAdapter{again}
	})
	return again
}

// awaitReplacement waits while Host.replace is at work on v.
func (v *Volume) awaitReplacement() {
	v.replacing.Lock()
	defer v.replacing.Unlock()
}

// StopOpening cancels the context Running, so that no further volume is opened. It does not wait for a hung device.
// Call await before Drain and Close: it waits for the volumes that are being replaced, which may have stopped already.
func (h *Host) StopOpening() (await func()) {
	var all []*Volume
	h.Links.Exchange(func() peer.Volume {
		h.Jobs.Cancel()
		all = h.All()
		return nil
	})
	return func() {
		for _, v := range all {
			v.awaitReplacement()
		}
	}
}

// Drain prepares a graceful stop. It hands the volumes that this server leads over to other servers if handover is set,
// disconnects the clients, and takes a checkpoint of each image. It takes StopTimeout at most, unless an image hangs.
func (h *Host) Drain(ctx context.Context, handover bool) {
	if ctx.Err() != nil {
		return
	}
	var all sync.WaitGroup
	for _, v := range h.All() {
		all.Go(func() { v.handOver(ctx, handover) })
	}
	all.Wait()
	for _, v := range h.All() {
		v.clients.abortAll("the server stops")
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	for _, v := range h.All() {
		all.Go(func() { v.drain(ctx) })
		all.Go(func() { v.keepImageAtStop(ctx) })
	}
	all.Wait()
}

// Close ends the links, the volumes and the background work, in that order. If graceful is set, it announces the
// shutdown to the peers.
func (h *Host) Close(graceful bool) {
	if h.Links != nil {
		h.Links.Stop(graceful)
	}
	for _, v := range h.All() {
		v.stop(h.lasting != nil)
	}
	h.Jobs.Stop()
	if h.lasting != nil {
		h.lasting.Stop()
		if err := h.Data.HighWater.Write(); err != nil {
			h.Logger.Warn(marksUnwritten, "err", err)
		}
	}
	h.warnings.End()
}
