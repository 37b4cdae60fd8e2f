// Package reservation is a server's one account of the disk space that it has promised.
//
// Any work that will put an image or a snapshot's old contents on a disk gets the disk and the bytes in one call,
// Ledger.Take, and returns them when it ends. So no two pieces of work count on the same bytes. A plan makes the same
// call on a Forecast.
//
//	work                                   takes                               ends by
//	create, clone, resize, restore         the size                            Keep, or Return if it fails
//	member add, rebuild                    the size, and the master's data     the same
//	heal, drain, balance                   the same                            Return
//	any new image, until its volume runs   the size                            Return
//	any other resync                       the master's data, by Expect        itself
//	the staging image of a clone           the source's data, unless shared    Return
//	restore, import, init, standby         the data that it will write         Return
//	the fetch of a snapshot                its old contents, in its store      Return
//
// The ledger is not stored. After a restart, the work that continues reserves its space again.
//
// The ledger reserves nothing for the writes of clients, because volumes are thin. Package space makes those writes wait
// when a disk is full.
package reservation

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// Journal names the file system of the data directory's journal, for SpaceRequest.On. No disk can have that name.
	Journal = "~journal"
	// keptTime is how long a reservation lasts after Keep or Expect while it waits for its copy to appear on the disk,
	// or to grow.
	keptTime = 2 * time.Minute
	// entriesMax bounds the reservations of a Ledger. Further requests get ErrTooMany.
	entriesMax = 4096
)

// ErrTooMany is returned if the ledger already holds the maximum number of reservations.
var ErrTooMany = errors.New("disk space is reserved for too many commands and moves; try again")

// Server is the server whose disks a Ledger accounts for.
type Server interface {
	// Disks measures the disks, and lists Journal too. A former copy of the given volume counts as free space.
	Disks(volume record.VolumeID) (disks []Disk, serverTags []string)
	// Copies returns the volumes that run here. It does not block.
	Copies() []Copy
}

// Disk is a disk as measured. Its SizeBytes is ignored.
type Disk struct {
	placement.Disk
	UsedBytes  int64
	FileSystem uint64 // equal for disks that share their space; 0: unknown
}

// Copy is a volume that runs on the server.
type Copy struct {
	Volume               record.VolumeID // zero while a [[volume]] section of the configuration is creating the volume
	Disk                 string          // "" for a witness, and for an image that the operator has placed
	SizeBytes, UsedBytes int64           // UsedBytes may lag by seconds
	Complete             bool            // it has all the volume's data
}

// Ledger holds the space that one server has granted. It is safe for concurrent use.
type Ledger struct {
	// CopyOf returns the copy of one volume, or false if the volume does not run here. It does not block. If CopyOf is
	// set, the server must call Changed, and the ledger then does not read all copies for each request.
	CopyOf func(record.VolumeID) (Copy, bool)

	server Server
	clock  func() time.Duration

	mu      sync.Mutex // guards entries, their fields and tally; never held while blocking
	entries map[string]*entry
	tally   *tally // nil before the first request

	changes changes
}

type entry struct {
	SpaceRequest
	disk  string
	until time.Duration // 0: it has no lease
	kept  bool
}

// New returns an empty Ledger. clock is monotonic.
func New(server Server, clock func() time.Duration) *Ledger {
	return &Ledger{server: server, clock: clock, entries: map[string]*entry{}}
}

// Forecast returns the disks as a space request for the volume would find them. The volume may be zero.
func (b *Ledger) Forecast(volume record.VolumeID) *Forecast {
	m := b.measure(volume)
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.forecastLocked(m, volume)
}

// Take chooses a disk for a space request, and reserves the space under key until Return or Keep. It replaces an
// earlier reservation with that key.
func (b *Ledger) Take(key string, c SpaceRequest) (Grant, error) {
	m := b.measure(c.Volume)
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.entries, key)
	grant, err := b.forecastLocked(m, c.Volume).Take(c)
	switch {
	case err != nil:
		return grant, err
	case len(b.entries) >= entriesMax:
		return Grant{}, ErrTooMany
	}
	e := &entry{SpaceRequest: c, disk: grant.Name}
	if c.Lease != 0 {
		e.until = b.clock() + c.Lease
	}
	b.entries[key] = e
	return grant, nil
}

// Return ends the reservation with that key, if there is one.
func (b *Ledger) Return(key string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.entries[key]; e != nil && !e.Volume.IsZero() {
		b.Changed(e.Volume) // the work may have moved its copy to another disk
	}
	delete(b.entries, key)
}

// Keep replaces Return for work that has ended, but whose copy has yet to grow or receive its data. The reservation
// then ends by itself, once the copy has its size and its data, or is gone. The volume must run on this server by now.
func (b *Ledger) Keep(key string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.entries[key]; e != nil {
		e.until = b.clock() + keptTime
		e.kept = true
	}
}

// Expect reserves space for the data of a resync that runs already, and so cannot be refused. The reservation ends by
// itself, as after Keep.
func (b *Ledger) Expect(volume record.VolumeID, disk string, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := (SpaceRequest{Volume: volume, Request: placement.Request{Bytes: max(bytes, 1)}}); len(b.entries) < entriesMax {
		b.entries[Key("resync", volume)] = &entry{SpaceRequest: c, disk: disk, until: b.clock() + keptTime, kept: true}
	}
}

// Reserved describes the space that is reserved for a volume.
type Reserved struct {
	Disk      string
	DataBytes int64 // the data that the copy is to have; 0 if only the volume's nominal size is reserved
	Held      bool  // by work that has not ended
}

// ReservedByVolume returns the volumes for which space is reserved.
func (b *Ledger) ReservedByVolume() map[record.VolumeID]Reserved {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == 0 {
		return nil
	}
	b.tidyLocked(b.tallyLocked(record.VolumeID{}).copies)
	all := map[record.VolumeID]Reserved{}
	for _, e := range b.entries {
		if !e.Volume.IsZero() {
			all[e.Volume] = Reserved{e.disk, max(all[e.Volume].DataBytes, e.Bytes), all[e.Volume].Held || !e.kept}
		}
	}
	return all
}

// measurement holds the inputs of a Forecast that take I/O to read, so that they are read outside the ledger's lock.
type measurement struct {
	disks      []Disk
	serverTags []string
	arrived    map[*entry]int64
}

// measure reads how many bytes of each reservation have arrived, and only then the free space of the disks. In that
// order, bytes that are written in between count twice, rather than not at all.
func (b *Ledger) measure(volume record.VolumeID) (m measurement) {
	m.arrived = map[*entry]int64{}
	b.mu.Lock()
	for _, e := range b.entries {
		if e.Arrived != nil {
			m.arrived[e] = 0
		}
	}
	b.mu.Unlock()
	for e := range m.arrived { // no lock is needed: an entry's SpaceRequest never changes
		m.arrived[e] = e.Arrived()
	}
	m.disks, m.serverTags = b.server.Disks(volume)
	return m
}

// tidyLocked drops the reservations that have expired, and the kept ones whose copy is gone or has its size and data.
func (b *Ledger) tidyLocked(copies map[record.VolumeID]Copy) {
	now := b.clock()
	maps.DeleteFunc(b.entries, func(_ string, e *entry) bool {
		c, runs := copies[e.Volume]
		if e.kept && e.fills(c) {
			return false // the reservation stays for as long as the resync takes
		}
		return e.until != 0 && now > e.until || e.kept && (!runs || c.Disk == e.disk && c.SizeBytes >= e.SizeBytes)
	})
}

// fills reports whether the entry reserves space for data that the copy c has yet to receive.
func (e *entry) fills(c Copy) bool { return e.Bytes > 0 && c.Disk == e.disk && !c.Complete }

// missing returns how many of the reserved bytes have yet to be written. c is the copy of the entry's volume.
func (e *entry) missing(c Copy, arrived int64) int64 {
	switch {
	case e.Arrived != nil || c.Disk != e.disk:
		return max(0, e.Bytes-arrived)
	case c.Complete: // a complete copy may take less space than its source
		return 0
	}
	return max(0, e.Bytes-c.UsedBytes)
}

// forecastLocked returns a Forecast that accounts for all copies and reservations, except those of the given volume. It
// reads the copies under the lock, so that a volume that is being created counts exactly once.
func (b *Ledger) forecastLocked(m measurement, volume record.VolumeID) *Forecast {
	tally := b.tallyLocked(volume)
	copies := tally.copies
	b.tidyLocked(copies)
	own := func(id record.VolumeID) bool { return id == volume && !id.IsZero() }
	type place struct {
		volume record.VolumeID
		disk   string
	}
	sizes := map[place]int64{} // the largest size that is reserved for a volume on a disk
	sizeAt := func(at place) int64 {
		if c := copies[at.volume]; c.Disk == at.disk {
			return max(sizes[at], c.SizeBytes)
		}
		return sizes[at]
	}
	s := &Forecast{serverTags: m.serverTags}
	for _, d := range m.disks {
		r := row{Grant{Disk: d.Disk}, d.FileSystem}
		others := tally.disks[d.Name]
		if c := copies[volume]; c.Disk == d.Name {
			others = others.without(c)
		}
		r.PromisedBytes = others.promisedBytes
		r.SizeBytes = r.PromisedBytes
		if d.UsedBytes > 0 && d.Overcommit == 0 { // count blocks that clones share once, unless an overcommit limit applies
			r.SizeBytes = min(r.SizeBytes, d.UsedBytes+others.unwrittenBytes)
		}
		s.rows = append(s.rows, r)
	}
	for _, e := range b.entries {
		at := place{e.Volume, e.disk}
		growth := max(0, e.SizeBytes-sizeAt(at))
		sizes[at] = max(sizes[at], e.SizeBytes)
		missing := e.missing(copies[e.Volume], m.arrived[e])
		if r := s.find(e.disk); r != nil && !own(e.Volume) {
			s.charge(r, growth, missing)
		}
	}
	for i := 0; i < len(s.rows) && !volume.IsZero(); i++ {
		s.rows[i].OwnBytes = sizeAt(place{volume, s.rows[i].Name})
	}
	return s
}
