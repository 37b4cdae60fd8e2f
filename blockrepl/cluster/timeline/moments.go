package timeline

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request for the state at a time or number. Does: finds the latest readable state up to then:
// a bookmark, or a bookmark plus retained records. Goes to: read.go.

// OwnMoment returns the latest state between bookmarks, at or before m, that this server can read. It returns
// nil if a bookmark is as close or m is zero.
func (t *Timeline) OwnMoment(m client.Moment) *client.Bookmark {
	log := t.v.Journal()
	if m == (client.Moment{}) || log == nil || t.o.Store == nil {
		return nil
	}
	list := t.Bookmarks()
	i := len(list) - 1
	for i >= 0 && !m.Before(uint64(list[i].Seq), time.Unix(0, list[i].Time)) {
		i--
	}
	if i < 0 || log.First() > list[i].Seq+1 {
		return nil
	}
	last := max(t.o.Applier.Applied(), min(t.v.State().Committed, log.Last().Seq)) // LookAt waits until it is applied
	if m.Seq != 0 {
		last = min(last, record.Seq(m.Seq))
	}
	h, err := newestBefore(log, m, list[i].Seq, last)
	if err != nil || h.Seq == 0 {
		return nil
	}
	size := t.o.Image.Size()
	if i+1 < len(list) {
		size = list[i+1].Size
	}
	if size != list[i].Size { // it has grown between the two
		size = list[i].Size
		if err := log.Headers(list[i].Seq+1, h.Seq, func(h *record.Header) error {
			if h.Kind == record.KindResize {
				size = h.Length
			}
			return nil
		}); err != nil {
			return nil
		}
	}
	return &client.Bookmark{Name: strconv.FormatUint(uint64(h.Seq), 10), Seq: uint64(h.Seq), Time: time.Unix(0, h.Time).UTC(),
		SizeBytes: size, Servers: []string{t.o.Self.String()}}
}

// newestBefore returns the last record in (above, last] at or before m, or a zero header. If the clock was
// set back, it returns one of the possible matches.
func newestBefore(log *journal.Log, m client.Moment, above, last record.Seq) (found record.Header, err error) {
	if last <= above {
		return found, nil
	}
	sort.Search(int(last-above), func(i int) bool { // backwards
		h, e := log.Header(last - record.Seq(i))
		if e != nil {
			err = e
			return true
		}
		fits := m.Before(uint64(h.Seq), time.Unix(0, h.Time))
		if fits && h.Seq > found.Seq {
			found = h
		}
		return fits
	})
	return found, err
}

// ClockSkew is how far in the future a requested moment may be, to allow for the caller's clock.
const ClockSkew = time.Minute

// FindMoment resolves at to a bookmark by name, or else to the latest state up to that moment that any server
// can read. below is the last bookmark up to then.
func (t *Timeline) FindMoment(ctx context.Context, at string) (found, below client.Bookmark, err error) {
	var m client.Moment
	if !client.ValidBookmark(at) {
		now := time.Now()
		if m, err = client.ParseMoment(at, now); err != nil {
			return found, below, err
		}
		if m.Time.Sub(now) > ClockSkew {
			return found, below, fmt.Errorf("%s is in the future: it is %s now", m.Time.Local().Format(time.DateTime), now.Local().Format(time.DateTime))
		}
		at = m.String()
	}
	list, _ := t.BookmarksAt(ctx, m)
	if below, err = list.Find(at, time.Now()); err != nil {
		return found, below, err
	}
	if list.Moment != nil && list.Moment.Seq > below.Seq {
		return *list.Moment, below, nil
	}
	return below, below, nil
}

// LookAt opens the local state after record seq. That must be a bookmark, or follow one with all records in
// between retained. After a restart it waits for the redo to reach seq.
func (t *Timeline) LookAt(ctx context.Context, seq record.Seq) (*past.View, error) {
	if t.o.Store == nil {
		return nil, t.v.Closed()
	}
	if err := t.o.Applier.Reach(ctx, seq); err != nil {
		return nil, err
	}
	for _, b := range slices.Backward(t.Bookmarks()) {
		if b.Seq <= seq {
			return t.o.Store.LookAt(b, seq)
		}
	}
	return nil, fmt.Errorf("%w: number %d", past.ErrGone, seq)
}
