package snapshot

import (
	"cmp"
	"errors"
	"io"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a View whose readers have made many or slow lookups. Does: keeps a layout, which is a copy of the log
// data that the view needs, sorted by offset, in an unnamed file (layout_builder.go). Goes to: the readers.
//
// Blocks overwritten at random are scattered over the log, so each costs a read. On a disk that seeks or has limited
// IOPS, backing up a TiB with a twentieth overwritten would take days; with a layout it takes hours. On an SSD the
// layout saves CPU time and doubles the backup rate.

const (
	// These constants decide when a view builds a layout, which is a copy of its log data sorted by offset. The view
	// must have made at least layLeast lookups in the log, and at least 1/layShare as many as it has pieces (extents),
	// so that reading a few files builds none. If the lookups average less than laySlow, 1/layShareFast applies
	// instead; the layout then costs about eight times as much as the lookups so far.
	layLeast     = 1024
	layShare     = 64
	layShareFast = 32
	laySlow      = 5 * time.Millisecond
	// layStep is the number of bytes sorted and written at a time, to reduce seeks. Building a layout needs
	// twice that in memory, plus the largest record. Each volume builds one at a time.
	layStep = 8 << 20
	// layAhead is the read-ahead for sequential readers, in bytes. Without it the disk seeks between image
	// and layout for each read.
	layAhead = 4 << 20
	// layGap bounds the run of unneeded records that the builder of a layout reads through instead of skipping it.
	layGap = 8
	// layJoined bounds a coalesced read or write, in bytes.
	layJoined = 1 << 20
	// While a layout is being built, a reader sleeps layYield times as long as its lookup took, to leave the disk to
	// the builder. layYieldMax caps that sleep, because otherwise a large request would take minutes on a disk that
	// seeks.
	layYield    = 8
	layYieldMax = time.Millisecond
)

var errNoLayout = errors.New("the index of the snapshot's blocks is no longer used, or its space is needed")

// Scratch is a file that is gone when it is closed, and after a crash.
type Scratch interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Truncate(size int64) error
	// Ahead hints that these bytes will be read soon.
	Ahead(off, n int64)
}

// layout is a copy, sorted by offset, of the data that a view needs from one log.
type layout struct {
	looked   atomic.Int64 // number of lookups in the log
	spent    atomic.Int64 // the total duration of those lookups, in ns
	begun    atomic.Bool  // a build is attempted only once
	building atomic.Bool
	lock     chan struct{} // serializes lookups during the build

	// through is the last record whose data is in the layout's file, or 0 if the file is unusable. The fields file,
	// index and files are set before through, and never change afterwards.
	through atomic.Uint64
	file    Scratch
	index   *index    // locates pieces in file
	files   []Scratch // the data file and the index file

	bytes atomic.Int64 // bytes written to the file
	ahead atomic.Int64 // the file offset at which the read-ahead ends
}

// read fills the buffers of parts from the layout's file, and returns the parts that it cannot serve. The parts ascend
// by offset, and all come from one log.
func (l *layout) read(parts []part) (rest []part) {
	through := record.Seq(l.through.Load())
	if through == 0 || len(parts) == 0 {
		return parts
	}
	l.locate(parts, through)
	rest = parts[:0]
	for len(parts) > 0 {
		n := 1
		at := parts[0].at
		for end := at + int64(len(parts[0].b)); n < len(parts) && parts[n].at == end; n++ {
			end += int64(len(parts[n].b))
			if end-at > layJoined {
				break
			}
		}
		// The caller reads these parts from the log if the layout lacks them, was closed meanwhile, or its disk fails.
		if at < 0 || l.readJoined(parts[:n], at) != nil {
			rest = append(rest, parts[:n]...)
		} else {
			l.readAhead(at)
		}
		parts = parts[n:]
	}
	return rest
}

// locate sets the field at of each part to its offset in the layout's file. The offset is negative if the file lacks
// the part, as it does for records above through.
func (l *layout) locate(parts []part, through record.Seq) {
	for i := range parts {
		parts[i].at = math.MinInt64
	}
	for e, err := range l.index.from(parts[0].off) {
		for ; err == nil && len(parts) > 0 && parts[0].off < e.Hi; parts = parts[1:] {
			if p := &parts[0]; p.off >= e.Lo && p.seq == e.Seq && p.seq <= through && p.off+int64(len(p.b)) <= e.Hi {
				p.at = e.at + p.off - e.Lo
			}
		}
		if err != nil || len(parts) == 0 {
			return
		}
	}
}

func (l *layout) readJoined(parts []part, at int64) error {
	first := parts[0]
	last := parts[len(parts)-1]
	size := 0
	for _, p := range parts {
		size += len(p.b)
	}
	if int64(size) == last.off-first.off+int64(len(last.b)) { // The parts are adjacent in the reader's buffer too, so read straight into it.
		_, err := l.file.ReadAt(first.b[:size], at)
		return err
	}
	buf := record.Alloc(size)
	defer record.Free(buf)
	if _, err := l.file.ReadAt(buf, at); err != nil {
		return err
	}
	for _, p := range parts {
		copy(p.b, buf)
		buf = buf[len(p.b):]
	}
	return nil
}

// readAhead prefetches the data after at for a sequential reader.
func (l *layout) readAhead(at int64) {
	switch ahead := l.ahead.Load(); {
	case at > ahead || at < ahead-2*layAhead: // The read is not sequential, so only note its position.
		l.ahead.CompareAndSwap(ahead, at)
	case at > ahead-layAhead && l.ahead.CompareAndSwap(ahead, ahead+layAhead):
		l.file.Ahead(ahead, layAhead)
	}
}

// lookUp reads parts from their records in the log. Once such lookups have cost enough, it starts to build a layout,
// which is a sorted copy that makes later reads cheaper.
func (v *View) lookUp(parts []part) error {
	if parts[0].seq > fetchedBase { // A layer needs no layout, because it is sorted by offset already.
		return v.readRun(parts)
	}
	own := parts[0].own
	l := v.layout(own)
	if l.building.Load() {
		return v.lookUpMeanwhile(l, parts)
	}
	began := time.Now()
	err := v.readRun(parts)
	spent, looked := time.Duration(l.spent.Add(int64(time.Since(began)))), l.looked.Add(1)
	if l.begun.Load() || v.p.o.Scratch == nil || looked < v.p.layLeast {
		return err
	}
	share := layShare
	if spent < time.Duration(looked)*v.p.laySlow {
		share = layShareFast
	}
	if looked < int64(v.extentMap(own).len()/share) || !l.begun.CompareAndSwap(false, true) {
		return err
	}
	v.p.change(func() {
		if !v.p.closed {
			v.p.layouts.Go(func() { v.layOut(own) })
		}
	})
	return err
}

// lookUpMeanwhile reads parts from the log while layout l is being built. Readers go one at a time and then sleep, to
// leave the disk and CPU to the build, because the layout benefits them all.
func (v *View) lookUpMeanwhile(l *layout, parts []part) error {
	l.lock <- struct{}{}
	defer func() { <-l.lock }()
	if !l.building.Load() { // the build ended while this reader waited
		slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.off, b.off) })
		parts = l.read(parts)
		if len(parts) == 0 {
			return nil
		}
		slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.seq, b.seq) })
		return v.readRun(parts)
	}
	began := time.Now()
	err := v.readRun(parts)
	time.Sleep(min(layYield*time.Since(began), layYieldMax))
	return err
}

// extentMap returns the view's map for the volume's own log if own is set, or else its map for the log of old contents.
func (v *View) extentMap(own bool) *extentMap {
	if own {
		return &v.written
	}
	return &v.where
}

// layOut builds the layout of a log, and keeps it until the view ends or its space is needed.
func (v *View) layOut(own bool) {
	l := v.layout(own)
	if clock.Take(v.wanted, v.p.laying) != nil {
		return
	}
	l.building.Store(true)
	err := (&layoutBuilder{v: v, l: l, own: own}).build()
	l.building.Store(false)
	<-v.p.laying
	v.keepLayout(l, err)
}

// keepLayout waits until the view drops layout l, and then closes the layout's files. If the build has failed with err,
// it closes them at once.
func (v *View) keepLayout(l *layout, err error) {
	if err == nil {
		<-v.wanted.Done()
	} else if !errors.Is(err, errNoLayout) {
		v.p.o.Logger.Debug("no index of a snapshot's blocks could be built, so each block is looked up separately", "err", err)
	}
	l.through.Store(0)
	for _, f := range l.files {
		_ = f.Close() // the file is temporary, so an error does not matter
	}
}
