package audit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the admin API, a reload, a takeover. Does: queues their entries, and writes the queue in a job. Goes to:
// store.go, and then exchange.go.

const (
	// commandWait bounds how long a command waits for the trail, at its beginning and again at its end.
	commandWait = 500 * time.Millisecond
	// queueBytesMax bounds the unwritten entries of each lane. Further ones are only counted.
	queueBytesMax = 4 << 20
	// copiesPerWrite bounds the pages from other servers that one step writes.
	copiesPerWrite = 8
	// hangsAfter is how long a write may take before the status says so.
	hangsAfter = 10 * time.Second
	// closeWait bounds how long a stop waits for a disk that hangs.
	closeWait = time.Second
)

// Options configure a Trail.
type Options struct {
	Server      record.ServerID
	Incarnation record.Incarnation
	Data        string // the data directory
	Files       datadir.Files
	Wall        func() time.Time
	Logger      *slog.Logger
	Jobs        *jobs.Runner // for the trail alone; the trail starts and stops it
	Cluster     Cluster
	Metadata    func() *directory.Metadata // returns the cluster's directory, which has the former names of volumes
	// Door is set on a door (proxy), which copies the entries of other servers only when it is asked for them.
	Door bool
}

// Trail is one server's copy of the audit trail. It is safe for concurrent use.
type Trail struct {
	o      Options
	writer string // names this data directory in its streams
	store  *store

	writeJob, exchangeJob, floodJob *jobs.Job
	copyJobs                        [promptCopies]*jobs.Job
	readers                         chan struct{}                // one token for each query that is reading files
	turn                            int                          // counts the peers that exchangeJob has asked
	spreadTo                        map[record.ServerID]position // the lines that exchangeJob has had each peer fetch
	linked                          atomic.Bool                  // a link has come up since exchangeJob last looked

	mu       sync.Mutex    // guards the fields below; never held during I/O
	progress chan struct{} // closed and replaced when one of them changes in a way that await may wait for
	loaded   bool
	closed   bool
	lastID   int64
	flood    flood

	queue      []queued
	queueBytes [laneCount]int
	lost       int       // entries that did not fit into the queue
	received   []*copied // pages of other servers that wait for writeJob
	expiring   bool      // the next write also deletes the files that are too old

	// These fields count this process's lines: those that were queued, those that are on this disk, those that another
	// server has, and those that each copy job has dealt with, even in vain.
	accepted, written, safe int64
	offered                 [promptCopies]int64

	writingSince time.Time // zero between writes
	writeErr     error
	// slowDisk and slowPeers are set when a command has waited in vain. Commands then do not wait until the next
	// success.
	slowDisk, slowPeers bool
}

// queued is one of this server's lines before it is written. Its number is 0 until the first attempt.
type queued struct {
	line
	time time.Time
}

// copied is a page of lines from another server.
type copied struct {
	lines []line
	done  chan error // capacity 1
}

// New returns a Trail that takes entries, but touches neither disk nor network before Start.
func New(o Options) *Trail {
	t := &Trail{o: o, writer: fmt.Sprintf("%s/%x", o.Server, o.Incarnation[:4]), progress: make(chan struct{}), readers: make(chan struct{}, readersMax)}
	t.spreadTo = map[record.ServerID]position{}
	t.store = &store{dir: filepath.Join(o.Data, "audit"), fs: o.Files, log: o.Logger, bytesMax: laneBytesMax, last: position{}, open: map[string]beginning{}}
	t.writeJob = o.Jobs.Add(jobs.Kind{Name: "write audit trail", Routine: true, Retry: backoff.Between(time.Second/4, 5*time.Second),
		Warn: "the audit trail cannot be written; its entries wait in memory"}, t.write)
	t.floodJob = o.Jobs.Add(jobs.Kind{Name: "count refusals", Routine: true}, t.recordOmitted)
	t.addExchangeJobs()
	return t
}

// Start reads the stored trail in the background, and begins to write and to copy.
func (t *Trail) Start() {
	t.writeJob.Wake()
	t.o.Jobs.Start()
}

// Close writes the remaining entries. It waits at most closeWait for a disk that hangs.
func (t *Trail) Close() {
	t.update(func() { t.closed = true })
	done := make(chan struct{})
	go func() {
		defer close(done)
		t.o.Jobs.Stop()
		_ = t.recordOmitted(context.Background()) // never fails
		if t.waiting() > 0 {
			_ = t.write(context.Background()) // an error was logged before, or comes too late to matter
		}
	}()
	select {
	case <-done:
	case <-time.After(closeWait):
	}
}

// Begin records that a command is about to run, and sets e.ID and e.Time. If the server crashes before End, the trail
// will have the entry with the outcome "unknown".
func (t *Trail) Begin(e *Entry) {
	t.mu.Lock()
	t.stampLocked(e)
	e.Outcome = client.OutcomeUnknown
	count := t.enqueueLocked(beginnings, e.ID, e.Time, e.encode())
	t.mu.Unlock()
	t.awaitDisk(count, time.Now().Add(commandWait))
}

// End records the outcome of a command for which Begin was called. Unless the command was refused, End waits until
// another server has the entry.
func (t *Trail) End(e *Entry) {
	refused := e.Outcome == client.OutcomeRefused
	t.mu.Lock()
	if !refused || t.admitLocked(e) {
		t.enqueueEntryLocked(e)
	}
	count := t.enqueueLocked(beginnings, e.ID, e.Time, []byte(closing))
	t.mu.Unlock()
	deadline := time.Now().Add(commandWait)
	if refused {
		return
	}
	if !t.awaitDisk(count, deadline) {
		t.wakeCopyJobs()
	}
	t.awaitCopy(count, deadline)
}

// Record records something that is already over. It does not block, and bounds the rate of each sender.
func (t *Trail) Record(e *Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stampLocked(e)
	if t.admitLocked(e) {
		t.enqueueEntryLocked(e)
	}
}

func (t *Trail) stampLocked(e *Entry) {
	e.Time = t.o.Wall().UTC().Truncate(time.Microsecond)
	e.Server = t.o.Server.String()
	t.lastID = max(t.lastID+1, e.Time.UnixMicro())
	e.ID = e.Server + "-" + strconv.FormatInt(t.lastID, 36)
}

func (t *Trail) enqueueEntryLocked(e *Entry) {
	in := changes
	if e.Outcome == client.OutcomeRefused {
		in = refusals
	}
	t.enqueueLocked(in, e.ID, e.Time, e.encode())
}

// enqueueLocked queues a line, and returns how many have been queued so far.
func (t *Trail) enqueueLocked(in lane, id string, at time.Time, entry []byte) int64 {
	// A beginning that is stored must get its closing line, so only the closing lines may use the second half.
	limit := queueBytesMax
	if in == beginnings && string(entry) != closing {
		limit /= 2
	}
	if t.queueBytes[in]+len(id)+len(entry) > limit {
		if in != beginnings {
			t.lost++
		}
		return t.accepted
	}
	t.queue = append(t.queue, queued{line{stream: streamOf(t.writer, in), id: id, entry: entry}, at})
	t.queueBytes[in] += len(id) + len(entry)
	t.accepted++
	if t.writeErr == nil { // otherwise the job retries by itself
		t.writeJob.Wake()
	}
	if t.isStuckLocked() {
		t.wakeCopyJobs()
	}
	return t.accepted
}

// isStuckLocked reports whether the disk fails or hangs. Other servers then copy the queued lines.
func (t *Trail) isStuckLocked() bool { return t.slowDisk || t.writeErr != nil }

// unwritten returns the queued lines, with their numbers, if the disk fails or hangs.
func (t *Trail) unwritten() []queued {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.isStuckLocked() {
		return nil
	}
	t.numberLocked(t.store.position())
	return slices.Clone(t.queue)
}

// update changes the guarded fields, and wakes the goroutines in await.
func (t *Trail) update(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	close(t.progress)
	t.progress = make(chan struct{})
}

// await waits until done, which runs under the mutex, reports true. It returns false at the deadline, or after Close.
func (t *Trail) await(deadline time.Time, done func() bool) bool {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	for {
		t.mu.Lock()
		ok := done()
		closed := t.closed
		progress := t.progress
		t.mu.Unlock()
		if ok || closed {
			return ok
		}
		select {
		case <-progress:
		case <-timer.C:
			return false
		}
	}
}

// awaitDisk reports whether this process's first count lines have been written by the deadline.
func (t *Trail) awaitDisk(count int64, deadline time.Time) (written bool) {
	if !t.await(deadline, func() bool {
		written = t.written >= count
		return written || t.isStuckLocked()
	}) {
		t.update(func() { t.slowDisk = t.written < count })
	}
	return written
}

// awaitCopy waits until another server has this process's first count lines, or until none can get them.
func (t *Trail) awaitCopy(count int64, deadline time.Time) {
	if !t.await(deadline, func() bool { return t.safe >= count || slices.Min(t.offered[:]) >= count || t.slowPeers }) {
		t.update(func() { t.slowPeers = t.safe < count })
	}
}

// flush waits for the entries that are queued now, so that a reader finds them. It returns an error if the stored trail
// is not known yet.
func (t *Trail) flush(wait time.Duration) error {
	if !t.await(time.Now().Add(wait), func() bool { return t.loaded }) {
		return fmt.Errorf("server %s has not read its audit trail yet", t.o.Server)
	}
	t.mu.Lock()
	count := t.accepted
	t.mu.Unlock()
	t.awaitDisk(count, time.Now().Add(commandWait))
	return nil
}

func (t *Trail) waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queue)
}

// Trouble says why the trail cannot be written, or returns nil.
func (t *Trail) Trouble() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.writingSince.IsZero() && time.Since(t.writingSince) > hangsAfter {
		return errors.New("its disk does not answer")
	}
	return t.writeErr
}

// write is the step of writeJob.
func (t *Trail) write(context.Context) error {
	t.update(func() { t.writingSince = time.Now() })
	err := t.load()
	if err == nil {
		err = t.writeQueue()
	}
	t.update(func() {
		t.writingSince = time.Time{}
		t.writeErr = err
	})
	return err
}

// load reads the stored trail once, and ends the commands during which the previous process has died.
func (t *Trail) load() error {
	if t.loaded { // only this goroutine sets the field
		return nil
	}
	if err := t.store.load(); err != nil {
		return err
	}
	_, open := t.store.snapshot()
	t.update(func() {
		t.loaded = true
		for _, b := range open {
			if b.stream.writer() != t.writer {
				continue
			}
			if !b.ended {
				t.enqueueLocked(changes, b.id, time.UnixMicro(b.number), unfinished(b.entry))
			}
			t.enqueueLocked(beginnings, b.id, time.UnixMicro(b.number), []byte(closing))
		}
	})
	return nil
}

// unfinished turns the entry of a beginning into that of a command whose end nobody knows.
func unfinished(entry []byte) []byte {
	var e Entry
	_ = json.Unmarshal(entry, &e) // the line's checksum has held, and a field of another type only stays empty
	e.Code = client.CodeTimeout
	e.Error = "the server stopped before it had recorded the end of the command"
	return e.encode()
}

// writeQueue writes this server's queued lines and some pages of other servers, with one fsync for each lane.
func (t *Trail) writeQueue() error {
	t.mu.Lock()
	t.numberLocked(t.store.position())
	own := slices.Clone(t.queue)
	pages := slices.Clone(t.received[:min(len(t.received), copiesPerWrite)])
	t.received = slices.Delete(t.received, 0, len(pages))
	var cutoff int64
	if t.expiring {
		cutoff = t.cutoff()
	}
	t.expiring = false
	t.mu.Unlock()

	var lines [laneCount][]line
	for _, q := range own {
		lines[q.stream.lane()] = append(lines[q.stream.lane()], q.line)
	}
	for _, page := range pages {
		for _, l := range page.lines {
			lines[l.stream.lane()] = append(lines[l.stream.lane()], l)
		}
	}
	var err error
	for in := changes; in < laneCount && err == nil; in++ {
		err = t.store.append(in, lines[in])
	}
	for _, page := range pages {
		page.done <- err
	}
	if err != nil {
		return err
	}
	t.update(func() { t.dequeueLocked(own) })
	if len(own) > 0 {
		t.wakeCopyJobs()
	}
	return t.store.prune(cutoff)
}

// numberLocked gives the new lines in the queue their numbers. A line keeps its number if its write fails, because the
// line may have reached the disk.
func (t *Trail) numberLocked(last position) {
	now := t.o.Wall().UnixMicro()
	for i := range t.queue {
		q := &t.queue[i]
		if q.number == 0 {
			q.previous = last[q.stream]
			q.number = max(q.previous+1, now, q.time.UnixMicro())
		}
		last[q.stream] = max(last[q.stream], q.number)
	}
}

// dequeueLocked removes the lines that have been written from the queue.
func (t *Trail) dequeueLocked(done []queued) {
	for _, q := range done {
		t.queueBytes[q.stream.lane()] -= len(q.id) + len(q.entry)
	}
	t.queue = slices.Clone(t.queue[len(done):])
	t.written += int64(len(done))
	t.slowDisk = false
	t.writeErr = nil
	if t.lost > 0 {
		e := &Entry{AuditEntry: client.AuditEntry{Actor: client.Actor{Kind: "server", Name: t.o.Server.String()}, Command: "write audit trail",
			Outcome: client.OutcomeIncomplete, Code: client.CodeIncomplete, Error: "entries were lost while the trail could not be written", Omitted: t.lost}}
		t.lost = 0
		t.stampLocked(e)
		t.enqueueEntryLocked(e)
	}
	if len(t.queue) > 0 || len(t.received) > 0 {
		t.writeJob.Wake()
	}
}

// cutoff returns the number below which lines are too old.
func (t *Trail) cutoff() int64 { return t.o.Wall().Add(-ageMax).UnixMicro() }
