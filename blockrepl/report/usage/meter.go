// Package usage measures what takes the space of one server's disks, and how fast that grows. Package capacity sums
// the results up for the cluster.
//
// A Meter measures each disk in a goroutine of its own, one measurement at a time, so a disk that hangs costs one
// goroutine and delays no caller for long.
//
//	meter.go   Meter: the figures of all disks
//	store.go   the size and identity of a file system or pool
//	growth.go  the samples of the last day, and their file
package usage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// measureWait bounds the wait for the measurement of a disk. If it takes longer, the previous result is used.
	measureWait = 700 * time.Millisecond
	// hangsAfter is the age at which an unfinished measurement makes its disk count as failed.
	hangsAfter = 10 * time.Second
)

var errHangs = errors.New("it does not answer")

// Server is the server whose disks a Meter measures. Only Measure may block.
type Server interface {
	// Disks returns the disks that hold images. Their sizes and usage are not filled in.
	Disks() []client.DiskStatus
	Copies() []Copy
	// Measure measures the space of one of Disks, or of the journal's disk.
	Measure(client.DiskStatus) (Reading, error)
}

// Copy is a volume that runs on the server. Disk is "" for a witness, and for an image that lies on none of the disks.
type Copy struct {
	Volume               record.VolumeID
	Disk                 string
	SizeBytes, UsedBytes int64
}

// Reading is one measurement of a disk, in bytes.
type Reading struct {
	Store
	Free, Reserve      int64
	Removed            int64
	Journal, Snapshots int64
}

// Options configures a Meter.
type Options struct {
	Jobs       *jobs.Runner
	Server     Server
	Data       string // the data directory
	JournalDir string
	Files      datadir.Files
	Clock      func() time.Duration // monotonic
	Logger     *slog.Logger
}

// Meter measures a server's disks.
type Meter struct {
	Options

	mu      sync.Mutex        // never held during I/O
	gauges  map[place]*gauge  // one for each disk that the server had at the last call of Disks
	samples map[string]series // the samples of used space, by the disk's name
}

type place struct {
	path    string
	journal bool
}

// gauge holds the last measurement of one disk, and tracks the measurement that is running.
type gauge struct {
	last    Reading
	err     error
	began   time.Duration // when the running measurement began, by Options.Clock
	running chan struct{} // closed when the measurement ends; nil if none is running
}

// New returns a Meter. It reports no growth of the disks until FollowGrowth is called.
func New(o Options) *Meter { return &Meter{Options: o, samples: map[string]series{}} }

// Disks returns the size, usage and growth of all disks. The journal counts toward the disk whose file system it
// shares, or else has an entry of its own.
func (m *Meter) Disks(ctx context.Context) []client.DiskStatus {
	disks := m.Server.Disks()
	if len(disks) == 0 {
		return nil
	}
	disks = append(disks, client.DiskStatus{Name: journalName(disks), Path: m.JournalDir, State: client.DiskJournal})
	readings := m.measure(ctx, disks)
	for _, c := range m.Server.Copies() {
		if i := slices.IndexFunc(disks, func(d client.DiskStatus) bool { return d.Name == c.Disk }); i >= 0 {
			d := &disks[i]
			d.Copies++
			d.PromisedBytes += c.SizeBytes
			d.ImageBytes += c.UsedBytes
		}
	}
	disks = mergeJournal(disks)
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range disks {
		d := &disks[i]
		d.DiskSpace, d.LargestBytes = capacity.Balanced(d.DiskSpace), capacity.Largest(d)
		if most := readings[i].FileMax; most > 0 {
			d.LargestBytes = min(d.LargestBytes, most)
		}
		d.GrowthBytes = m.samples[d.Name].growth()
	}
	return disks
}

func journalName(disks []client.DiskStatus) string {
	name := "journal"
	for slices.ContainsFunc(disks, func(d client.DiskStatus) bool { return d.Name == name }) {
		name += "+"
	}
	return name
}

// mergeJournal folds the last entry, the journal's, into a disk on the same file system.
func mergeJournal(disks []client.DiskStatus) []client.DiskStatus {
	others := disks[:len(disks)-1]
	journal := &disks[len(disks)-1]
	if journal.State == client.DiskFailed { // Leave out a failed journal disk, because the volumes' status reports that failure.
		return others
	}
	for i := range others {
		if d := &others[i]; d.State != client.DiskFailed && d.Store == journal.Store {
			d.JournalBytes = journal.JournalBytes
			d.BookmarkBytes = journal.BookmarkBytes
			return others
		}
	}
	return disks
}

// measure measures the disks that have not failed, fills in their space, and returns the readings. It marks a disk as
// failed if its measurement fails or hangs.
func (m *Meter) measure(ctx context.Context, disks []client.DiskStatus) []Reading {
	gauges, pending := m.start(disks)
	ctx, cancel := context.WithTimeout(ctx, measureWait)
	defer cancel()
	for _, done := range pending {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	readings := make([]Reading, len(disks))
	for i, g := range gauges {
		d := &disks[i]
		r := g.last
		switch {
		case d.State == client.DiskFailed:
		case g.running != nil && m.Clock()-g.began > hangsAfter:
			d.Reason = fmt.Sprintf("disk %s cannot be measured: %v", d.Name, errHangs)
			d.State = client.DiskFailed
		case g.err != nil:
			d.Reason = fmt.Sprintf("disk %s cannot be measured: %v", d.Name, g.err)
			d.State = client.DiskFailed
		default:
			readings[i] = r
			d.Store = r.ID
			d.ReserveBytes = r.Reserve
			d.DiskSpace = client.DiskSpace{SizeBytes: max(r.Total, r.Free), FreeBytes: r.Free, RemovedBytes: r.Removed, JournalBytes: r.Journal, BookmarkBytes: r.Snapshots}
		}
	}
	return readings
}

// start begins to measure each working disk that is not being measured already. It returns each disk's gauge, and the
// channels of the measurements that began recently enough to be worth waiting for.
func (m *Meter) start(disks []client.DiskStatus) (gauges []*gauge, pending []chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.Clock()
	kept := map[place]*gauge{}
	for _, d := range disks {
		at := place{d.Path, d.State == client.DiskJournal}
		g := m.gauges[at]
		if g == nil {
			g = &gauge{err: errHangs}
		}
		gauges = append(gauges, g)
		kept[at] = g
		if g.running == nil && d.State != client.DiskFailed && m.goRead(g, d) {
			g.began = now
			g.running = make(chan struct{})
		}
		if g.running != nil && now-g.began < measureWait {
			pending = append(pending, g.running)
		}
	}
	m.gauges = kept
	return gauges, pending
}

// goRead measures disk d in a new goroutine, and reports whether that has started. A stopping server waits only for the
// measurement of the journal's disk, which must not outlast the journal itself. It waits for no other disk, because a
// disk that hangs must not keep the server from stopping.
func (m *Meter) goRead(g *gauge, d client.DiskStatus) bool {
	if d.State == client.DiskJournal {
		return m.Jobs.Go(func(context.Context) { m.read(g, d) })
	}
	go m.read(g, d)
	return true
}

func (m *Meter) read(g *gauge, d client.DiskStatus) {
	r, err := m.Server.Measure(d)
	m.mu.Lock()
	defer m.mu.Unlock()
	close(g.running)
	g.last = r
	g.err = err
	g.running = nil
}
