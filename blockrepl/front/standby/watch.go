package standby

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the heartbeats of the source's servers, which all followers of a server read once. Does: decides whether
// a round must read its source's head and description, or can use those of an earlier round. Goes to: follower.go.
//
// The heartbeats only save requests. A round reads the archive whenever they are missing, old or unreadable, or say
// that the standby is behind.

const (
	// pollGap is the time within which the rounds share one reading of the heartbeats.
	pollGap = pollEvery * 9 / 10
	// rereadAfter is when a round repeats a doubted reading.
	rereadAfter = time.Minute
	// stalledAfter is how long a standby may be behind, and gain nothing, before it lists the records itself.
	stalledAfter = 30 * time.Second
	// A silent source is read after a silentShare of its silence, and at least every silentMax. A server of 0.4.0 may
	// have taken it over.
	silentShare = 4
	silentMax   = time.Hour
)

// watch is what a server keeps of a followed archive.
type watch struct {
	url      string // "" for the server's own archive
	store    archive.Store
	key      archive.Key
	beats    *archive.Heartbeats
	catalogs *archive.CatalogReader
	listed   time.Time // when the search for new volumes, which owns this field, last listed them
}

// watches holds the watch of each order.
type watches struct {
	mu       sync.Mutex // guards byPolicy
	byPolicy map[string]*watch
}

func (all *watches) of(policy string) *watch {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byPolicy[policy]
}

// keep returns the watch of an order whose archive is open at p. An order that is not stored gets one that is not kept.
func (all *watches) keep(o *directory.Follow, url string, p place) *watch {
	all.mu.Lock()
	defer all.mu.Unlock()
	w := all.byPolicy[o.ID]
	if w != nil && o.Version != 0 && w.url == url && w.store.String() == p.store.String() && slices.Equal(w.key, p.key) {
		return w
	}
	w = &watch{url: url, store: p.store, key: p.key, beats: archive.NewHeartbeats()}
	w.catalogs = archive.NewCatalogReader(w.beats, catalogKept)
	if all.byPolicy == nil {
		all.byPolicy = map[string]*watch{}
	}
	if o.Version != 0 {
		all.byPolicy[o.ID] = w
	}
	return w
}

// lastRead is a source's entry with which the rounds have succeeded so far.
type lastRead struct {
	watch    *watch // nil if there is none
	source   *archive.Entry
	news     archive.News // as of before the reading
	time     time.Time    // of the reading
	doubted  bool         // the reading differs from what a heartbeat has announced
	advanced time.Time    // when the standby last read the source, gained records, or lacked none
}

// outlook is what a round knows before it reads the archive.
type outlook struct {
	now     time.Time
	news    archive.News
	silence time.Duration // since the source's last word
}

// holds reports whether a round may use r.source.
func (r *lastRead) holds(o outlook) bool {
	age := o.now.Sub(r.time)
	switch {
	case o.news.Outdates(r.news), r.doubted && age >= rereadAfter:
		return false
	case o.news.Live:
		return age < archive.EntryKept && o.now.Sub(r.advanced) < stalledAfter
	case o.news.Suspended:
		return age < stalledAfter
	case o.news.Seen.IsZero() && r.source.Removed.IsZero() && !r.source.LeftOut(): // its servers have release 0.4.0
		return false
	}
	return age < min((o.silence-archive.LiveFor)/silentShare, silentMax)
}

// takeRead returns the last reading, and forgets it until a round has succeeded with it.
func (f *follower) takeRead() (r lastRead) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r = f.read
	f.read = lastRead{}
	return r
}

// openRound is like openSession, but reads the source only if it may have changed.
func (s *Service) openRound(ctx context.Context, v *volume.Volume, f *follower) (*session, error) {
	last := f.takeRead()
	x, err := s.newSession(v, f)
	if err != nil {
		return nil, err
	}
	polling, cancel := context.WithTimeout(ctx, 2*answerWait)
	unheard := x.watch.beats.Poll(polling, x.a.Store, x.a.Key, pollGap)
	cancel()
	x.news = x.watch.beats.Of(x.a.Volume)
	f.mu.Lock()
	f.unheard = unheard
	o := outlook{now: x.opened, news: x.news, silence: s.server.Wall().Sub(f.spoke)}
	f.mu.Unlock()
	x.cached = unheard == nil && last.watch == x.watch && last.holds(o)
	if x.cached {
		x.source, x.read = last.source, last
	} else {
		if err := x.readSource(ctx); err != nil {
			return nil, err
		}
		x.read = lastRead{watch: x.watch, source: x.source, news: x.news, time: x.opened, doubted: x.news.Doubts(x.source, last.news), advanced: x.opened}
	}
	f.listen(ctx, x)
	return x, nil
}

// isCurrent reports whether the heartbeats show that the archive has nothing for the standby.
func (x *session) isCurrent() bool {
	has := x.state.Has
	return x.cached && x.state.DirtyInterval == nil && has == x.began && has.Volume == x.state.Source.Volume && has.Seq >= x.news.Stored
}

// remember keeps the round's reading for the next, unless the round has failed.
func (x *session) remember(failure error) {
	x.f.mu.Lock()
	defer x.f.mu.Unlock()
	if failure != nil || x.f.source != x.a.Volume {
		return
	}
	if x.state.Has != x.began || x.f.has(x.state) {
		x.read.advanced = time.Now()
	}
	x.f.read = x.read
}
