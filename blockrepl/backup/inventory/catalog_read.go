package inventory

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: commands, and the jobs that need the catalog again and again. Does: reads the entries of all volumes,
// or of those that have changed since the last time. Goes to: catalog.go.

// Stamp identifies a version of an object by the time and size that a listing shows. The zero value means that the
// object is not listed.
type Stamp struct{ Time, bytes int64 }

// IsAfter reports whether the object was stored after a time, by the store's clock.
func (s Stamp) IsAfter(at time.Time) bool { return time.Unix(0, s.Time).After(at) }

// listStamps returns the stamps of the objects in a directory, by name.
func listStamps(ctx context.Context, s objstore.Store, dir string) (map[string]Stamp, error) {
	stamps := map[string]Stamp{}
	err := s.List(ctx, dir, "", func(o objstore.Object) error {
		stamps[o.Name] = Stamp{o.Time.UnixNano(), o.Bytes}
		if o.Cold { // give a cold object another stamp, because a move to cold storage does not change its time
			stamps[o.Name] = Stamp{o.Time.UnixNano(), -1}
		}
		return nil
	})
	return stamps, err
}

// DescriptionStamps returns the stamps of all descriptions, by the volume's UUID. It takes one listing.
func DescriptionStamps(ctx context.Context, s objstore.Store) (map[string]Stamp, error) {
	return listStamps(ctx, s, objstore.DescriptionsDir)
}

// listing holds the volumes that the store lists.
type listing struct {
	names                   map[string]bool
	manifests, descriptions map[string]Stamp
}

func listVolumes(ctx context.Context, s objstore.Store) (l listing, err error) {
	dirs, err := s.Dirs(ctx, objstore.VolumesDir)
	if err == nil {
		l.manifests, err = listStamps(ctx, s, objstore.ManifestsDir)
	}
	if err == nil {
		l.descriptions, err = DescriptionStamps(ctx, s)
	}
	l.names = map[string]bool{}
	for _, name := range slices.AppendSeq(dirs, maps.Keys(l.manifests)) {
		l.names[name] = true
	}
	for name := range l.descriptions {
		if new(record.VolumeID).UnmarshalText([]byte(name)) == nil {
			l.names[name] = true
		}
	}
	return l, err
}

// Stored returns the UUIDs of the volumes that have objects in a store. The result may also hold stray names that are
// no UUIDs.
func Stored(ctx context.Context, s objstore.Store) (map[string]bool, error) {
	l, err := listVolumes(ctx, s)
	return l.names, err
}

// ReadCatalog reads the catalog of all volumes in a store. It takes four listings, three reads, two more for each
// volume, and one for each successor (activated standby). If one volume may have replaced another, it also reads the
// heartbeats.
func ReadCatalog(ctx context.Context, s objstore.Store, k archive.Key) (*Catalog, error) {
	return NewCatalogReader(archive.NewHeartbeats(), 0).Read(ctx, s, k)
}

const (
	// EntryKept is the longest time for which a CatalogReader uses a cached entry without reading it again.
	EntryKept = 6 * time.Hour
	// stampSlack is the time within which two versions of an object may get the same stamp, given the clocks' error.
	stampSlack = time.Minute
	// A volume heartbeat that was already older than volumeHeartbeatKept when it was read is cached for that long.
	volumeHeartbeatKept = time.Hour
)

// CatalogReader reads the catalog of one store with one key repeatedly. It reads an entry again only if the listings or
// the heartbeats show a change. It is safe for concurrent use.
type CatalogReader struct {
	beats     *archive.Heartbeats
	unvouched time.Duration

	mu               sync.Mutex // guards the fields below
	entries          map[string]keptEntry
	volumeHeartbeats map[record.VolumeID]keptVolumeHeartbeat
	successors       []*archive.Description
	noted            uint64    // the result of SuccessorsDigest when successors was read
	notesRead        time.Time // when successors was read
}

// keptEntry is a cached result of reading a volume, with what the listings and the heartbeats said just before the
// read.
type keptEntry struct {
	id     record.VolumeID
	entry  *Entry
	err    error
	read   time.Time
	stamps [2]Stamp
	news   archive.News
	final  bool // the manifest and the description cannot change again without their stamps (time and size) changing
}

type keptVolumeHeartbeat struct{ time, read time.Time }

// NewCatalogReader returns a reader that has read nothing yet. If the caller polls beats, the reader notices changes
// even while the listings lag. unvouched is how long the reader caches the entry of a volume that no heartbeat
// mentions.
func NewCatalogReader(beats *archive.Heartbeats, unvouched time.Duration) *CatalogReader {
	return &CatalogReader{beats: beats, unvouched: unvouched, entries: map[string]keptEntry{}, volumeHeartbeats: map[record.VolumeID]keptVolumeHeartbeat{}}
}

// Forget empties the cache, so that the next Read reads everything again.
func (r *CatalogReader) Forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.entries)
	clear(r.volumeHeartbeats)
	r.notesRead = time.Time{}
}

// Read returns the present catalog.
func (r *CatalogReader) Read(ctx context.Context, s objstore.Store, k archive.Key) (*Catalog, error) {
	l, err := listVolumes(ctx, s)
	if err != nil {
		return nil, err
	}
	hidden, err := archive.UnlistedVolumes(ctx, s, time.Now(), l.names)
	if err != nil {
		return nil, err
	}
	for _, name := range hidden {
		l.names[name] = true
	}
	c := &Catalog{store: s.String(), Unreadable: map[record.VolumeID]error{}}
	err = objstore.Prefetch(ctx, slices.Sorted(maps.Keys(l.names)), func(ctx context.Context, name string) (keptEntry, error) {
		return r.entry(ctx, &archive.Archive{Store: s, Key: k}, name, [2]Stamp{l.manifests[name], l.descriptions[name]}), nil
	}, func(name string, e keptEntry) error {
		if e.err == nil {
			e.entry = new(*e.entry) // each catalog has its own Unlisted and Seen
			e.entry.Unlisted = slices.Contains(hidden, name)
		}
		return c.add(e.id, e.entry, e.err)
	})
	if err != nil {
		return nil, err
	}
	r.keepOnly(l.names)
	successors, err := r.readSuccessors(ctx, s, k)
	if err != nil {
		return nil, err
	}
	c.index(successors)
	for _, old := range c.Entries {
		if _, replaced := c.History.ReplacedBy(old.Volume); (replaced || c.History.SeemsOutlived(old.Volume)) && err == nil {
			old.Seen, err = r.seen(ctx, &archive.Archive{Store: s, Key: k, Volume: old.Volume})
		}
	}
	c.index(successors) // index again with Seen set, because a volume that still gives signs of life has not been replaced
	return c, err
}

// entry returns the entry of the volume whose UUID is name, from the cache if that is still valid. It sets a.Volume.
func (r *CatalogReader) entry(ctx context.Context, a *archive.Archive, name string, stamps [2]Stamp) keptEntry {
	if a.Volume.UnmarshalText([]byte(name)) != nil {
		return keptEntry{err: fmt.Errorf("%s: %w: the name is no volume's", objstore.Join(objstore.ManifestsDir, name), objstore.ErrCorrupt)}
	}
	next := keptEntry{id: a.Volume, read: time.Now(), stamps: stamps, news: r.beats.Of(a.Volume)}
	r.mu.Lock()
	kept := r.entries[name]
	r.mu.Unlock()
	if kept.isStillValid(&next, r.unvouched) {
		return kept
	}
	next.entry, next.err = readableEntry(ctx, a)
	next.final = kept.stamps == stamps && next.read.Sub(kept.read) > time.Second ||
		next.read.Sub(time.Unix(0, max(stamps[0].Time, stamps[1].Time))) > stampSlack
	sound := next.err == nil && next.entry.Damage == nil || errors.Is(next.err, archive.ErrKey) // do not cache damage, which may be repaired in place
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.entries, name)
	if sound {
		r.entries[name] = next
	}
	return next
}

// isStillValid reports whether the cached entry e is still valid. now has the current time, stamps and heartbeat news.
func (e *keptEntry) isStillValid(now *keptEntry, unvouched time.Duration) bool {
	keptFor := EntryKept
	if e.err == nil && e.entry != nil && e.entry.Removed.IsZero() && now.news.Seen.IsZero() {
		keptFor = unvouched
	}
	return e.final && e.stamps == now.stamps && e.stamps != [2]Stamp{} && !now.news.Outdates(e.news) && now.read.Sub(e.read) < keptFor
}

// keepOnly drops the cached entries of all volumes that are not in names.
func (r *CatalogReader) keepOnly(names map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.entries, func(name string, _ keptEntry) bool { return !names[name] })
	maps.DeleteFunc(r.volumeHeartbeats, func(id record.VolumeID, _ keptVolumeHeartbeat) bool { return !names[id.String()] })
}

// archive.ReadSuccessors returns the notes of activated standbys, from the cache if they have not changed. It ignores notes
// that cannot be read, because the descriptions say the same, and Catalog.Damage has their errors.
func (r *CatalogReader) readSuccessors(ctx context.Context, s objstore.Store, k archive.Key) ([]*archive.Description, error) {
	r.mu.Lock()
	list := r.successors
	noted := r.noted
	read := r.notesRead
	r.mu.Unlock()
	digest := uint64(0)
	if len(list) > 0 { // without cached notes, computing the digest would cost as much as reading the notes
		var err error
		digest, err = SuccessorsDigest(ctx, s)
		if err != nil || digest == noted && time.Since(read) < EntryKept {
			return list, err
		}
	}
	list, err := archive.ReadSuccessors(ctx, s, k, nil, archive.IsUnreadable)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.successors = list
	r.noted = digest
	r.notesRead = time.Now()
	return list, nil
}

// seen returns a volume's last sign of life, like Catalog.Seen.
func (r *CatalogReader) seen(ctx context.Context, a *archive.Archive) (_ time.Time, err error) {
	if err := r.beats.Poll(ctx, a.Store, a.Key, archive.HeartbeatGap); err != nil && !objstore.IsRefusal(err) {
		return time.Time{}, err
	}
	r.mu.Lock()
	p := r.volumeHeartbeats[a.Volume]
	r.mu.Unlock()
	if time.Since(p.read) >= volumeHeartbeatKept || p.read.Sub(p.time) < volumeHeartbeatKept {
		p.read = time.Now()
		if p.time, err = a.LastVolumeHeartbeat(ctx); err != nil {
			return time.Time{}, err
		}
		r.mu.Lock()
		r.volumeHeartbeats[a.Volume] = p
		r.mu.Unlock()
	}
	return order.Later(p.time, r.beats.Of(a.Volume).Seen), nil
}

// CatalogDigest returns a number that changes when a volume appears or gets a new description. It takes two listings
// and three reads.
func CatalogDigest(ctx context.Context, s objstore.Store) (uint64, error) {
	h := fnv.New64a()
	described := map[string]bool{}
	err := s.List(ctx, objstore.ManifestsDir, "", func(o objstore.Object) error {
		fmt.Fprintln(h, o.Name)
		return nil
	})
	if err == nil {
		err = s.List(ctx, objstore.DescriptionsDir, "", func(o objstore.Object) error {
			described[o.Name] = true
			fmt.Fprintln(h, o.Name, o.Time.UnixNano(), o.Bytes)
			return nil
		})
	}
	if err != nil {
		return 0, err
	}
	hidden, err := archive.UnlistedVolumes(ctx, s, time.Now(), described)
	fmt.Fprintln(h, hidden)
	return h.Sum64(), err
}

// SuccessorsDigest returns a number that changes with the result of Successors. It takes one listing.
func SuccessorsDigest(ctx context.Context, s objstore.Store) (uint64, error) {
	h := fnv.New64a()
	err := s.List(ctx, objstore.SuccessorsDir, "", func(o objstore.Object) error {
		fmt.Fprintln(h, o.Name, o.Time.UnixNano(), o.Bytes)
		return nil
	})
	return h.Sum64(), err
}
