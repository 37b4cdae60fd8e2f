package events

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// keptMax bounds the encoded size of the events in memory; the team with the most loses its oldest.
	keptMax = 1 << 20
	// notesMax bounds the notes (log lines of volumes) in memory, in the same way. Notes and events never evict
	// each other.
	notesMax = 1024
	// argMax bounds an event's text and each argument, in bytes; the rest is truncated.
	argMax = 512
	// topicsMax bounds the topics that are rate-limited separately. Each volume has a few.
	topicsMax = 1 << 14
	// gather is how long new events are collected before they are written to the file. again is the pause after a
	// failed write.
	gather = 200 * time.Millisecond
	again  = 10 * time.Second
	// dueEvery is how often the log checks whether an event that the rate limit held back may be added now.
	dueEvery = 10 * time.Second
	// closeWait bounds how long a stop waits for the file.
	closeWait = time.Second
)

// Options configure a Log.
type Options struct {
	Server  record.ServerID
	Data    string // the data directory
	Files   datadir.Files
	Wall    func() time.Time
	Clock   func() replica.Time
	Logger  *slog.Logger
	OnEvent func(client.StateChange) // if set, receives each event in order; it must not block or call the Log
	// Attribute, if set, may complete each event before the rate limit sees it. It must not block or call the Log.
	Attribute func(*client.StateChange)
	// TeamOf, if set, returns the project against whose share the events of a volume count. It must not block.
	TeamOf func(volume string) string
}

// Log is the event log of one server. It also holds the newest notes, the log lines of its volumes, which get
// no ID and stay in memory. Safe for concurrent use. One goroutine writes the file; it begins with Open and
// ends with Close.
type Log struct {
	o     Options
	file  *datadir.EventFile // used only by the goroutine that writes the file
	limit loglimit.Lines
	wake  chan struct{} // capacity 1
	quit  chan struct{}
	done  chan struct{}
	end   sync.Once

	mu      sync.Mutex // never held during I/O
	kept    []*entry   // oldest first. Invariant: the IDs of the events ascend
	bytes   int        // the total length of the kept events' encoded lines
	notes   int        // how many entries are notes
	last    int64      // the newest ID
	opened  int64      // the ID of the newest event that Open found in the file
	written int64      // the newest ID in the file
	evicted int64      // the highest ID that was dropped

	bytesOf, notesOf fair.Tally // bytes and notes again, by team
}

// entry is an event or a note.
type entry struct {
	client.StateChange
	Team string `json:"team,omitempty"`

	rotations int    // those of the file before the event was last written; owned by the goroutine that writes
	line      []byte // the event as JSON; nil for a note, or for an event that is too long for the file
}

func (e *entry) isNote() bool  { return e.ID == 0 }
func (e *entry) isEvent() bool { return e.ID != 0 }

// Open loads the stored events. Read errors are only logged.
func Open(o Options) *Log {
	l := &Log{o: o, limit: loglimit.Lines{Kinds: topicsMax}, wake: make(chan struct{}, 1), quit: make(chan struct{}), done: make(chan struct{})}
	file, lines, err := datadir.OpenEventFile(o.Data, o.Files)
	if err != nil {
		o.Logger.Warn("older events cannot be read", "err", err)
	}
	l.file = file
	var stored []*entry
	for _, line := range lines {
		if e := (&entry{line: line, rotations: -1}); json.Unmarshal(line, e) == nil {
			stored = append(stored, e)
		}
	}
	slices.SortStableFunc(stored, func(a, b *entry) int { return cmp.Compare(a.ID, b.ID) })
	for _, e := range stored {
		if e.ID > l.last { // an event may have been written twice
			l.keep(e)
		}
	}
	l.opened = l.last
	l.written = l.last
	go func() {
		defer close(l.done)
		l.run()
	}()
	return l
}

// Stopped reports whether the server had stopped gracefully before this start, or had never run.
func (l *Log) Stopped() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := len(l.kept) - 1; i >= 0; i-- {
		if e := l.kept[i]; e.isEvent() && e.ID <= l.opened {
			return e.Kind == client.EventStopped
		}
	}
	return true
}

// Add records an event without blocking. A zero Time means now. Of frequent repeats it keeps only the newest,
// with a count of the suppressed ones.
func (l *Log) Add(e client.StateChange) {
	if e.Time.IsZero() {
		e.Time = l.o.Wall()
	}
	e.Server = l.o.Server.String()
	if l.o.Attribute != nil {
		l.o.Attribute(&e)
	}
	l.limit.Write(l.o.Clock(), topic(&e), func(left int) {
		if left > 0 {
			e.Args = maps.Clone(e.Args)
			if e.Args == nil {
				e.Args = map[string]string{}
			}
			e.Args["unlogged"] = strconv.Itoa(left)
		}
		l.add(e)
	})
}

// AddNote records a note without blocking. The caller limits the rate.
func (l *Log) AddNote(at time.Time, volume string, n *replica.Note) {
	e := &entry{StateChange: client.StateChange{Time: at, Volume: volume, Text: n.Text, Warn: n.Warn, Args: argsOf(n), Kind: notes[replica.ConstantOf(n.Text)].kind}}
	e.Team = l.teamOf(volume)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = append(l.kept, e)
	l.notes++
	l.notesOf.Add(e.Team, 1)
	if l.notes > notesMax {
		l.notesOf.Add(l.evict((*entry).isNote, l.notesOf.Largest()).Team, -1)
		l.notes--
	}
}

func (l *Log) teamOf(volume string) string {
	if volume == "" || l.o.TeamOf == nil {
		return ""
	}
	return l.o.TeamOf(volume)
}

// topic returns the key by which an event is rate-limited.
func topic(e *client.StateChange) string {
	if topic, _, ok := strings.Cut(e.Fact, "="); ok {
		return topic
	}
	// Include the snapshot's name, so that events about different snapshots are limited separately.
	return e.Volume + " " + string(e.Kind) + " " + e.Args["bookmark"]
}

func (l *Log) add(e client.StateChange) {
	team := l.teamOf(e.Volume)
	e.Text = short(e.Text)
	for k, v := range e.Args {
		if len(v) > argMax {
			e.Args = maps.Clone(e.Args)
			e.Args[k] = short(v)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	e.ID = max(l.last+1, e.Time.UnixMicro()) // avoids reusing the IDs of events lost in a crash
	added := &entry{StateChange: e, Team: team}
	if line, err := json.Marshal(added); err == nil && len(line) <= datadir.EventLineMax {
		added.line = line
	}
	l.keep(added)
	if l.o.OnEvent != nil {
		l.o.OnEvent(e)
	}
	clock.Signal(l.wake)
}

// short cuts a text to argMax bytes.
func short(s string) string {
	if len(s) <= argMax {
		return s
	}
	n := argMax
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n] + "…"
}

// keep appends an event and evicts old ones. The caller holds mu, except in Open.
func (l *Log) keep(e *entry) {
	l.kept = append(l.kept, e)
	l.last = e.ID
	l.bytes += len(e.line)
	l.bytesOf.Add(e.Team, len(e.line))
	for l.bytes > keptMax {
		old := l.evict((*entry).isEvent, l.bytesOf.Largest())
		l.bytes -= len(old.line)
		l.bytesOf.Add(old.Team, -len(old.line))
		l.evicted = max(l.evicted, old.ID)
	}
}

// evict removes and returns a team's oldest entry that matches. There must be one.
func (l *Log) evict(match func(*entry) bool, team string) *entry {
	i := slices.IndexFunc(l.kept, func(e *entry) bool { return match(e) && e.Team == team })
	e := l.kept[i]
	copy(l.kept[1:], l.kept[:i])
	// Clear the first slot, because its memory is released only when append reallocates the slice.
	l.kept[0] = nil
	l.kept = l.kept[1:]
	return e
}

// Notes returns the notes, oldest first.
func (l *Log) Notes() (list []client.StateChange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.kept {
		if e.isNote() {
			list = append(list, e.StateChange)
		}
	}
	return list
}

// Read returns the matching events, oldest first, and the newest ID.
func (l *Log) Read(q *client.EventQuery) (list []client.StateChange, last int64) {
	after := q.After[l.o.Server.String()]
	since := q.Since
	l.mu.Lock()
	defer l.mu.Unlock()
	if after > 0 {
		since = time.Time{}
	}
	if after > l.last { // the caller's position is ahead of the log, which was truncated or lost; resume at this start
		after = l.opened
	}
	list = []client.StateChange{}
	for _, e := range l.kept {
		if e.isEvent() && e.ID > after && !e.Time.Before(since) && (q.Volume == "" || e.Volume == q.Volume) {
			list = append(list, e.StateChange)
		}
	}
	return list, l.last
}

// run writes new events in batches until Close.
func (l *Log) run() {
	due := time.NewTicker(dueEvery)
	defer due.Stop()
	write := time.NewTimer(0)
	defer write.Stop()
	pending := false
	failed := false
	for {
		select {
		case <-l.wake:
			if !pending {
				pending = true
				write.Reset(gather)
			}
		case <-due.C:
			l.addSuppressed(false)
		case <-write.C:
			err := l.write()
			pending = err != nil
			if pending {
				write.Reset(again)
			}
			if pending && !failed {
				l.o.Logger.Warn("events cannot be written; they stay in memory", "err", err)
			}
			failed = pending
		case <-l.quit:
			_ = l.write() // an error was logged before, or comes too late to matter
			return
		}
	}
}

func (l *Log) addSuppressed(all bool) {
	for _, add := range l.limit.Due(l.o.Clock(), all) {
		add()
	}
}

// write appends the unwritten events to the file. If that rotates the file, it appends the spared events again.
func (l *Log) write() error {
	before := l.file.Rotations
	if err := l.appendMissing(); err != nil || l.file.Rotations == before {
		return err
	}
	return l.appendMissing()
}

// appendMissing appends the new events, and those that have outlived newer events of another team and left the files.
func (l *Log) appendMissing() error {
	rotations := l.file.Rotations
	var missing []*entry
	l.mu.Lock()
	var lines [][]byte
	last := l.last
	for _, e := range l.kept {
		if e.isEvent() && (e.ID > l.written || e.ID < l.evicted && e.rotations < rotations-1) {
			missing = append(missing, e)
			lines = append(lines, e.line)
		}
	}
	l.mu.Unlock()
	if err := l.file.Append(lines); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.written = last
	for _, e := range missing {
		e.rotations = rotations
	}
	return nil
}

// Close writes the remaining events. It waits at most closeWait for a hung disk.
func (l *Log) Close() {
	l.end.Do(func() {
		l.addSuppressed(true)
		close(l.quit)
	})
	select {
	case <-l.done:
	case <-time.After(closeWait):
	}
}
