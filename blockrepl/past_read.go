package blockrepl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/image"
	"github.com/blockrepl/blockrepl/blockrepl/past"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client that opens the volume as it was. Does: reads it here, or, where
// this server has no past that far, has another one read it. Goes to: the client.

// LookBack is the volume as it was at a bookmark or between two, for one connection. Its methods may be called at once.
type LookBack struct {
	client.Bookmark
	v    *Volume
	view *past.View      // nil: another server has it
	from record.ServerID // which
}

// looksMax is how often a moment is looked for whose records are trimmed before they can be held. Then its
// bookmark is shown.
const looksMax = 3

// LookBack opens the volume as it was at what at names, as FindMoment has it.
func (v *Volume) LookBack(ctx context.Context, at string) (*LookBack, error) {
	for try := 1; ; try++ {
		found, below, err := v.FindMoment(ctx, at)
		if err != nil {
			return nil, err
		}
		if try == looksMax {
			found = below
		}
		l, err := v.lookBack(ctx, found)
		if err == nil || found.Seq == below.Seq || ctx.Err() != nil {
			return l, err
		}
	}
}

func (v *Volume) lookBack(ctx context.Context, b client.Bookmark) (l *LookBack, err error) {
	l = &LookBack{Bookmark: b, v: v}
	v.s.eachOf(b.Servers, func(id record.ServerID) bool {
		if l.from = id; id == v.s.opt.ID {
			l.view, err = v.LookAt(ctx, record.Seq(b.Seq))
		} else {
			_, err = l.ask(ctx, nil, 0) // it opens it now, if it can
		}
		return err == nil || ctx.Err() != nil
	})
	return l, err
}

// former is the same for who reads all that has changed.
func (l *LookBack) former() *former {
	f := &former{s: l.v.s, volume: l.v.Name(), seq: record.Seq(l.Seq), name: l.Name, size: l.SizeBytes, at: l.Server()}
	if l.view != nil {
		f.view = func(context.Context) (*past.View, error) { return l.view, nil }
	}
	return f
}

// Server is the one that reads it.
func (l *LookBack) Server() record.ServerID {
	if l.view != nil {
		return l.v.s.opt.ID
	}
	return l.from
}

// Close ends it.
func (l *LookBack) Close() {
	if l.view != nil {
		l.view.Close()
	}
}

// ReadAt fills p with what the volume held at off.
func (l *LookBack) ReadAt(ctx context.Context, p []byte, off int64) error {
	if l.view != nil {
		return readPast(ctx, l.view, p, off)
	}
	for len(p) > 0 {
		n, err := l.ask(ctx, p, off)
		if err != nil {
			return err
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// ask has the other server read the beginning of p.
func (l *LookBack) ask(ctx context.Context, p []byte, off int64) (n int, err error) {
	n = min(len(p), pastReadMax)
	path := fmt.Sprintf("/v1/volumes/%s/past?seq=%d&off=%d&len=%d", url.PathEscape(l.v.Name()), l.Seq, off, n)
	code, text, err := l.v.s.Ask(ctx, l.from, http.MethodGet, path, nil)
	if err != nil {
		return 0, err
	}
	if refusal := (client.CommandError{}); code != http.StatusOK || len(text) != n {
		_ = json.Unmarshal(text, &refusal) // what is no refusal has no text
		return 0, fmt.Errorf("server %v does not read %s as it was at %s: answer %d of %d bytes: %s", l.from, l.v.Name(), l.Name, code, len(text), refusal.Text)
	}
	return copy(p, text), nil
}

// pastReadMax bounds what another server is asked for at once, in bytes.
const pastReadMax = 4 << 20

// readPast reads from a view. While the image has no room for a change it waits, as other reads do.
func readPast(ctx context.Context, view *past.View, p []byte, off int64) error {
	for {
		err := view.ReadAt(p, off)
		if !errors.Is(err, image.ErrNoSpace) {
			return err
		}
		if !clock.Sleep(ctx, staleAgain) {
			return ErrAborted
		}
	}
}

// Extents describes [off, off+n) from its beginning, in at most limit segments; it may stop early.
func (l *LookBack) Extents(off, n int64, limit int) ([]image.Segment, error) {
	data := []image.Segment{{Extent: record.Extent{Lo: off, Hi: off + n}}}
	if l.view == nil {
		return data, nil
	}
	list, err := l.view.Segments(off, off+n, limit)
	if errors.Is(err, image.ErrNoSpace) {
		return data, nil
	}
	return list, err
}

// heldViews are those that other servers read. They stay open for a while: to open one may mean to
// read long lists.
type heldViews struct {
	mu   sync.Mutex // no I/O under it
	list map[record.Seq]*heldView
}

type heldView struct {
	*past.View
	used replica.Time
}

// heldFor is how long one stays that nobody reads, heldMax how many there may be.
const (
	heldFor = time.Minute
	heldMax = 16
)

// PastAt reads for another server what the volume held at off, behind number seq.
func (v *Volume) PastAt(ctx context.Context, seq record.Seq, p []byte, off int64) error {
	view, err := v.heldView(ctx, seq)
	if err != nil {
		return err
	}
	return readPast(ctx, view, p, off)
}

func (v *Volume) heldView(ctx context.Context, seq record.Seq) (*past.View, error) {
	h := &v.held
	h.mu.Lock()
	defer h.mu.Unlock()
	if there := h.list[seq]; there != nil && there.Gone() {
		there.Close()
		delete(h.list, seq)
	} else if there != nil {
		there.used = v.s.opt.Clock()
		return there.View, nil
	}
	if len(h.list) >= heldMax {
		return nil, fmt.Errorf("%d bookmarks are being read for other servers, try again later", heldMax)
	}
	h.mu.Unlock()
	view, err := v.LookAt(ctx, seq)
	h.mu.Lock()
	if err != nil {
		return nil, err
	}
	if h.list == nil {
		h.list = map[record.Seq]*heldView{}
	}
	if there := h.list[seq]; there != nil {
		view.Close()
		return there.View, nil
	}
	h.list[seq] = &heldView{view, v.s.opt.Clock()}
	return view, nil
}

// release closes those that nobody reads.
func (h *heldViews) release(now replica.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for seq, view := range h.list {
		if now.Sub(view.used) > heldFor {
			view.Close()
			delete(h.list, seq)
		}
	}
}
