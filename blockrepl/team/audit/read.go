package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: GET /v1/audit. Does: fetches what this server lacks, and selects one page of entries from its files. Goes
// to: the client, with a cursor for the next page.

const (
	// readersMax bounds the queries that read files at once. Further ones wait.
	readersMax = 4
	// blocksPerPage bounds the blocks that are read for one page, which may therefore be empty and yet have a successor.
	blocksPerPage = 1024
	// readLoadWait bounds how long a query waits for a server that is still reading its trail.
	readLoadWait = 10 * time.Second
)

// ErrCursor means that a query's cursor is malformed.
var ErrCursor = errors.New("not a cursor of the audit trail")

// Read returns one page of the entries that q selects and that reader may see.
func (t *Trail) Read(ctx context.Context, q client.AuditQuery, reader Scope) (client.AuditTrail, error) {
	at, err := parseCursor(q.After)
	if err != nil {
		return client.AuditTrail{}, err
	}
	if err := t.flush(readLoadWait); err != nil {
		return client.AuditTrail{}, err
	}
	found := t.gather(ctx)
	select {
	case t.readers <- struct{}{}:
		defer func() { <-t.readers }()
	case <-ctx.Done():
		return client.AuditTrail{}, ctx.Err()
	}
	r := &reading{store: t.store, q: q, reader: reader, at: at, missing: found.missing, gapOf: map[stream]int{}}
	r.subject = subjectOf(t.o.Metadata(), q.Volume, reader)
	r.page.Entries = []client.AuditEntry{}
	if oldest := time.UnixMicro(t.cutoff()); q.Since.Before(oldest) {
		r.q.Since = oldest
	}
	last := t.store.position() // before the snapshot, so that a new stream does not look like a deleted one
	blocks, open := t.store.snapshot()
	deleted := deletedUpTo(blocks, last)
	if q.After == "" {
		r.at.advance(deleted[changes])
		r.at.advance(deleted[refusals])
	}
	if q.Last > 0 {
		r.readNewest(blocks)
	} else {
		r.readOn(slices.Concat(blocks[changes], blocks[refusals]))
	}
	if q.After == "" {
		r.noteDeleted(deleted)
	}
	if !r.page.More {
		r.passDeletedStreams(deleted)
		r.addUnfinished(open, found.writers)
	}
	maps.DeleteFunc(r.at, func(_ stream, number int64) bool { return number < t.cutoff() })
	r.page.Cursor = r.at.cursor()
	for _, g := range r.missing {
		if g.why != "" && !reader.Limited {
			g.what += ": " + g.why
		}
		r.page.Missing = append(r.page.Missing, g.what)
	}
	return r.page, nil
}

// reading is the state of one query.
type reading struct {
	store   *store
	q       client.AuditQuery
	reader  Scope
	subject subject
	at      position // the lines up to here have been dealt with
	page    client.AuditTrail
	missing []gap
	gapOf   map[stream]int // where missing has the latest gap of each stream
}

// deletedUpTo returns, for each lane, the position before the oldest line that the blocks still have of each stream.
// last has the newest number of each stream, even if all its lines have been deleted.
func deletedUpTo(blocks [laneCount][]*block, last position) (deleted [laneCount]position) {
	for in := range laneCount {
		deleted[in] = maps.Clone(last)
		maps.DeleteFunc(deleted[in], func(s stream, _ int64) bool { return s.lane() != in })
		for _, b := range slices.Backward(blocks[in]) {
			maps.Copy(deleted[in], b.before)
		}
	}
	return deleted
}

// noteDeleted notes if the bound in bytes has cost entries that a query without a cursor asks for.
func (r *reading) noteDeleted(deleted [laneCount]position) {
	since := r.q.Since
	if r.q.Last > 0 && len(r.page.Entries) == r.q.Last { // the query does not reach further back
		since = r.page.Entries[0].Time
	}
	for _, in := range []lane{changes, refusals} {
		if until := time.UnixMicro(deleted[in].newest()); until.After(since) {
			r.missing = append(r.missing, gap{what: fmt.Sprintf("the trail no longer has all %s up to %s, because newer ones have filled its space",
				laneNames[in], timeText(until))})
		}
	}
}

// passDeletedStreams moves the position behind the streams that have no line left, and notes what the reader has missed.
func (r *reading) passDeletedStreams(deleted [laneCount]position) {
	for _, in := range []lane{changes, refusals} {
		for _, s := range slices.Sorted(maps.Keys(deleted[in])) {
			r.noteGap(s, deleted[in][s])
		}
		r.at.advance(deleted[in])
	}
}

func timeText(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// readOn adds the entries behind the position, until the page is full.
func (r *reading) readOn(blocks []*block) {
	read := 0
	for _, b := range blocks {
		if !b.last.isAhead(r.at) {
			continue
		}
		if time.UnixMicro(b.last.newest()).Before(r.q.Since) { // no line has a lower number than its entry's time
			r.at.advance(b.last)
			continue
		}
		read++
		for _, l := range r.linesOf(b) {
			if l.number <= r.at[l.stream] {
				continue
			}
			if read > blocksPerPage || len(r.page.Entries) == client.AuditPageMax {
				r.page.More = true
				return
			}
			r.noteGap(l.stream, l.previous)
			r.at[l.stream] = l.number
			if e, ok := r.view(l); ok {
				if r.q.Cursors {
					e.Cursor = r.at.cursor()
				}
				r.page.Entries = append(r.page.Entries, e)
			}
		}
		for _, s := range slices.Sorted(maps.Keys(b.last)) { // the block's last lines may have been damaged or deleted
			r.noteGap(s, b.last[s])
		}
		r.at.advance(b.last)
	}
}

// noteGap notes that lines are missing if the position of a stream has not reached the number.
func (r *reading) noteGap(s stream, number int64) {
	if until := time.UnixMicro(number); number > r.at[s] && until.After(r.q.Since) {
		if _, noted := r.gapOf[s]; !noted { // a thinned file has a gap before most lines
			r.gapOf[s] = len(r.missing)
			r.missing = append(r.missing, gap{})
		}
		r.missing[r.gapOf[s]] = gap{what: fmt.Sprintf("%s that server %s recorded up to %s are missing, because the trail's bound has pushed them out, or a file is damaged",
			laneNames[s.lane()], s.server(), timeText(until))}
	}
}

// readNewest adds the newest q.Last entries, and moves the position to the end.
func (r *reading) readNewest(blocks [laneCount][]*block) {
	all := slices.Concat(blocks[changes], blocks[refusals])
	slices.SortStableFunc(all, func(a, b *block) int { return cmp.Compare(b.last.newest(), a.last.newest()) })
	list := r.page.Entries
	for _, b := range all {
		r.at.advance(b.last)
		newest := time.UnixMicro(b.last.newest())
		if newest.Before(r.q.Since) || len(list) == r.q.Last && newest.Before(list[0].Time) {
			continue
		}
		for _, l := range r.linesOf(b) {
			if e, ok := r.view(l); ok {
				list = append(list, e)
			}
		}
		slices.SortFunc(list, func(a, b client.AuditEntry) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
		list = list[max(0, len(list)-r.q.Last):]
	}
	r.page.Entries = list
}

func (r *reading) linesOf(b *block) []line {
	lines, err := r.store.linesOf(b)
	if err != nil {
		r.missing = append(r.missing, gap{"a part of the trail cannot be read on this server", err.Error()})
	}
	return lines
}

// addUnfinished adds the commands without an end. writers has those of the servers that have answered.
func (r *reading) addUnfinished(open []beginning, writers map[string]string) {
	for _, b := range open {
		e, ok := r.view(b.line)
		if !ok || b.ended || len(r.page.Unfinished) == client.AuditPageMax {
			continue
		}
		if writers[b.stream.server()] == b.stream.writer() {
			e.Outcome = client.OutcomeRunning
		}
		r.page.Unfinished = append(r.page.Unfinished, e)
	}
}

// view returns the entry of a line as the reader may see it, and whether the query selects it.
func (r *reading) view(l line) (client.AuditEntry, bool) {
	// Decoding takes most of a query's time, so first look for the text that a selected entry must have.
	has := func(text string) bool { return bytes.Contains(l.entry, []byte(text)) }
	if r.reader.Limited && !slices.ContainsFunc(r.reader.Projects, has) || r.subject.clues != nil && !slices.ContainsFunc(r.subject.clues, has) {
		return client.AuditEntry{}, false
	}
	var stored Entry
	if err := json.Unmarshal(l.entry, &stored); err != nil {
		r.missing = append(r.missing, gap{"an entry cannot be decoded", err.Error()})
		return client.AuditEntry{}, false
	}
	e, visible := stored.viewFor(r.reader)
	return e, visible && matches(&r.q, &e) && r.subject.selects(&e)
}
