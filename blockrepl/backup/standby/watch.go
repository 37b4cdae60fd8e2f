package standby

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the heartbeats of the source's servers, which a server reads once for all its followers. Does: decides
// whether a round must read its source's manifest and description, or can use those of an earlier round. Goes to:
// follower.go.
//
// The heartbeats only save requests. A round reads the archive whenever they are missing, old or unreadable, or say
// that the standby is behind.

const (
	// pollGap is how long all standbys of a server share one reading of the source cluster's heartbeats.
	pollGap = pollEvery * 9 / 10
	// rereadAfter is the time after which a round reads the source's entry again, if the entry did not match the
	// heartbeats and may have been stale.
	rereadAfter = time.Minute
	// stalledAfter is how long a standby may be behind without progress before it stops relying on the heartbeats, and
	// lists the archive itself.
	stalledAfter = 30 * time.Second
	// The entry of a source without heartbeats is read again after 1/silentShare of the time that it has been silent,
	// and at least every silentMax, because a server whose heartbeats are refused may have become its master.
	silentShare = 4
	silentMax   = time.Hour
)

// watch holds what a server's standbys share of one followed archive: the open store, the heartbeats and the catalog
// reader.
type watch struct {
	url      string // "" for the server's own archive
	store    objstore.Store
	key      archive.Key
	beats    *archive.Heartbeats
	catalogs *inventory.CatalogReader
	listed   time.Time // when the search for new volumes last listed the archive; only that job uses this field
}

// watches holds the shared state of each followed archive, by policy id.
type watches struct {
	mu       sync.Mutex // guards byPolicy
	byPolicy map[string]*watch
}

func (all *watches) of(policy string) *watch {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byPolicy[policy]
}

// keep returns the watch for the policy o, whose archive is open at p. It makes a new watch if the address or the key
// has changed. The watch of a policy that is not stored yet is not cached.
func (all *watches) keep(o *backupmeta.Follow, url string, p place) *watch {
	all.mu.Lock()
	defer all.mu.Unlock()
	w := all.byPolicy[o.ID]
	if w != nil && o.Version != 0 && w.url == url && w.store.String() == p.store.String() && slices.Equal(w.key, p.key) {
		return w
	}
	w = &watch{url: url, store: p.store, key: p.key, beats: archive.NewHeartbeats()}
	w.catalogs = inventory.NewCatalogReader(w.beats, catalogKept)
	if all.byPolicy == nil {
		all.byPolicy = map[string]*watch{}
	}
	if o.Version != 0 {
		all.byPolicy[o.ID] = w
	}
	return w
}

// lastRead caches a source's archive entry between rounds. A failed round drops it.
type lastRead struct {
	watch    *watch // nil if nothing is cached
	source   *inventory.Entry
	news     archive.News // what the heartbeats said just before the entry was read
	time     time.Time    // when the entry was read
	doubted  bool         // the entry differs from what a heartbeat announced, so it may be stale
	advanced time.Time    // when the standby last read the entry, gained records, or was up to date
}

// outlook is what a round knows from the heartbeats when it decides whether to read the archive.
type outlook struct {
	now     time.Time
	news    archive.News
	silence time.Duration // since the source last reported its progress
}

// holds reports whether the cached entry r.source is still fresh enough for a round to use.
func (r *lastRead) holds(o outlook) bool {
	age := o.now.Sub(r.time)
	switch {
	case o.news.Outdates(r.news), r.doubted && age >= rereadAfter:
		return false
	case o.news.Live:
		return age < inventory.EntryKept && o.now.Sub(r.advanced) < stalledAfter
	case o.news.Suspended:
		return age < stalledAfter
	// No heartbeat names the source, as when the store refuses those of its servers.
	case o.news.Seen.IsZero() && r.source.Removed.IsZero() && !r.source.LeftOut():
		return false
	}
	return age < min((o.silence-archive.LiveFor)/silentShare, silentMax)
}

// takeRead removes the cached entry of the source from f, and returns it. A successful round puts it back with
// remember.
func (f *follower) takeRead() (r lastRead) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r = f.read
	f.read = lastRead{}
	return r
}

// openRound is like openSession, but reuses the source's cached entry unless that may have changed.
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
		x.read = lastRead{watch: x.watch, source: x.source, news: x.news, time: x.opened, doubted: inventory.Doubts(x.news, x.source, last.news), advanced: x.opened}
	}
	f.listen(x)
	return x, nil
}

// isCurrent reports whether the heartbeats show that the archive has no new records for the standby.
func (x *session) isCurrent() bool {
	has := x.state.Has
	return x.cached && x.state.DirtyInterval == nil && has == x.began && !has.Void && has.Volume == x.state.Source.Volume && has.Seq >= x.news.Stored
}

// remember caches the source's entry for the next round, unless this round has failed.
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
