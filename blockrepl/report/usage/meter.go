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
	// Disks returns the disks that hold images, with the places of their journals. Their sizes and usage are not filled in.
	Disks() []client.DiskStatus
	Copies() []Copy
	// Measure measures the space of one of Disks, or of a directory that holds only journals.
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
	SnapshotFree       int64 // see client.DiskStatus
}

// Options configures a Meter.
type Options struct {
	Jobs       *jobs.Runner
	Server     Server
	Data       string // the data directory
	JournalDir string // holds the journal of the data directory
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

// Disks returns the size, usage and growth of all disks. A journal counts toward the disk whose file system it
// shares, or else has an entry of its own.
func (m *Meter) Disks(ctx context.Context) []client.DiskStatus {
	disks := m.Server.Disks()
	if len(disks) == 0 {
		return nil
	}
	forImages := len(disks)
	disks = m.withJournals(disks)
	readings := m.measure(ctx, disks)
	for _, c := range m.Server.Copies() {
		if i := slices.IndexFunc(disks, func(d client.DiskStatus) bool { return d.Name == c.Disk }); i >= 0 {
			d := &disks[i]
			d.Copies++
			d.PromisedBytes += c.SizeBytes
			d.ImageBytes += c.UsedBytes
		}
	}
	disks = mergeJournals(disks[:forImages:forImages], disks[forImages:])
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range disks {
		d := &disks[i]
		d.DiskSpace, d.LargestBytes = capacity.Balanced(d.DiskSpace), capacity.Largest(d)
		if most := readings[i].FileMax; most > 0 {
			d.LargestBytes = min(d.LargestBytes, most)
		}
		d.GrowthBytes = m.samples[d.Name].growth()
		d.HourGrowthBytes = m.samples[d.Name].hourGrowth()
	}
	return disks
}

// withJournals appends an entry for JournalDir, and one for each other directory that holds only journals. Such an entry
// is named after the first disk that it serves.
func (m *Meter) withJournals(disks []client.DiskStatus) []client.DiskStatus {
	all := slices.Clone(disks)
	add := func(name, path string) {
		for slices.ContainsFunc(all, func(d client.DiskStatus) bool { return d.Name == name }) {
			name += "+"
		}
		all = append(all, client.DiskStatus{Name: name, Path: path, State: client.DiskJournal})
	}
	add("journal", m.JournalDir)
	for _, d := range disks {
		if d.JournalPath != "" && !slices.ContainsFunc(all, func(o client.DiskStatus) bool { return o.Path == d.JournalPath }) {
			add("journal-"+d.Name, d.JournalPath)
		}
	}
	return all
}

// mergeJournals folds each of the journals' entries into a disk on the same file system, or else appends it.
func mergeJournals(disks, journals []client.DiskStatus) []client.DiskStatus {
	for n, j := range journals {
		i := slices.IndexFunc(disks, func(d client.DiskStatus) bool {
			return d.State != client.DiskFailed && d.Store == j.Store && (j.Store != "" || n == 0) // in doubt, JournalDir is on a disk
		})
		switch {
		case j.State == client.DiskFailed: // the status of its volumes or disks reports that failure
		case i < 0:
			disks = append(disks, j)
		default:
			disks[i].JournalBytes += j.JournalBytes
			disks[i].SnapshotBytes += j.SnapshotBytes
			disks[i].SnapshotFreeBytes = max(disks[i].SnapshotFreeBytes, j.SnapshotFreeBytes)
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
			d.SnapshotFreeBytes = r.SnapshotFree
			d.DiskSpace = client.DiskSpace{SizeBytes: max(r.Total, r.Free), FreeBytes: r.Free, RemovedBytes: r.Removed, JournalBytes: r.Journal, SnapshotBytes: r.Snapshots}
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
// measurement of JournalDir, which must not outlast its journal. It waits for no other disk, because a
// disk that hangs must not keep the server from stopping.
func (m *Meter) goRead(g *gauge, d client.DiskStatus) bool {
	if d.State == client.DiskJournal && d.Path == m.JournalDir {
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
