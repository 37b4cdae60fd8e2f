package blockrepl

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/past"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: who looks back to a time or a number. Does: finds the newest state that a server can show
// of those until then: a bookmark, or the end of the records that are kept behind one. Goes to: past_read.go.

// OwnMoment is the newest state between bookmarks that this server can show, and that is not behind m;
// nil where a bookmark is as near, or m is none.
func (v *Volume) OwnMoment(m client.Moment) *client.Bookmark {
	log := v.Journal()
	if m == (client.Moment{}) || log == nil || v.past == nil {
		return nil
	}
	list := v.Bookmarks()
	i := len(list) - 1
	for i >= 0 && !m.Before(uint64(list[i].Seq), time.Unix(0, list[i].Time)) {
		i--
	}
	if i < 0 || log.First() > list[i].Seq+1 {
		return nil
	}
	last := max(v.app.Applied(), min(record.Seq(v.commit.Load()), log.Last().Seq)) // LookAt waits until it is applied
	if m.Seq != 0 {
		last = min(last, record.Seq(m.Seq))
	}
	h, err := newestBefore(log, m, list[i].Seq, last)
	if err != nil || h.Seq == 0 {
		return nil
	}
	size := v.img.Size()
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
		SizeBytes: size, Servers: []string{v.s.opt.ID.String()}}
}

// newestBefore finds the last record above a number, at most last, that is not behind m; the zero header
// where there is none. Where clocks went back, one of those that could be meant.
func newestBefore(log *journal.Log, m client.Moment, above, last record.Seq) (found record.Header, err error) {
	if last <= above {
		return found, nil
	}
	sort.Search(int(last-above), func(i int) bool { // from the end on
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

// ClockSkew is how far ahead the clock may be by which somebody names a moment.
const ClockSkew = time.Minute

// FindMoment gives the state of the volume that at names: a bookmark by its name, else the newest one that
// any server can show until a moment. below is the newest bookmark until then.
func (v *Volume) FindMoment(ctx context.Context, at string) (found, below client.Bookmark, err error) {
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
	list, _ := v.BookmarksAt(ctx, m)
	if below, err = list.Find(at, time.Now()); err != nil {
		return found, below, err
	}
	if list.Moment != nil && list.Moment.Seq > below.Seq {
		return *list.Moment, below, nil
	}
	return below, below, nil
}

// LookAt opens the volume as it was behind a number: at one of Bookmarks, or behind one where the records
// from there on are kept. After a start it waits until the image has been brought that far again.
func (v *Volume) LookAt(ctx context.Context, seq record.Seq) (*past.View, error) {
	if v.past == nil {
		return nil, v.closed()
	}
	if err := v.app.Reach(ctx, seq); err != nil {
		return nil, err
	}
	for _, b := range slices.Backward(v.Bookmarks()) {
		if b.Seq <= seq {
			return v.past.LookAt(b, seq)
		}
	}
	return nil, fmt.Errorf("%w: number %d", past.ErrGone, seq)
}
