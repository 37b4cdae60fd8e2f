package directory

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

const (
	// Buckets is the number of hash buckets of the directory. Two servers compare their directories bucket by bucket.
	// With 10,000 volumes a bucket has 40 entries.
	Buckets = 256
	// EntriesMax bounds the entries of the directory. Beyond it, Merge ignores new keys.
	EntriesMax = 1 << 22
	// CreationsMax is the number of entries at which no further volume is created. The remaining entries stay free for
	// servers and revocations, and a bucket still fits into one answer to a peer.
	CreationsMax = EntriesMax / 2
)

// Metadata is one immutable version of the cluster's directory. The zero value is empty. A change copies only the
// buckets that it touches.
type Metadata struct {
	buckets [Buckets]map[Key]row
	sums    Sums
	index   index
	servers []record.ServerID // ascending
	len     int
	trust   uint64 // counts the changes of server entries and revocations, which can make a certificate invalid
}

type row struct {
	Entry
	sum uint64
}

// Sums holds the digest of each bucket.
type Sums [Buckets]uint64

func bucketOf[S ~string](s S) int { return int(xxh3.HashString(string(s)) % Buckets) }

// Merge returns a new Metadata with the entries merged in, and the entries that changed as a result. It returns t
// itself if nothing changed. It deletes the entries that become obsolete, and ignores those that are (rule N13). The
// entries must have passed Check.
func (t *Metadata) Merge(entries ...Entry) (next *Metadata, changed []Entry) {
	next = t
	var own unshared
	for e := range ownersFirst(entries) {
		key := e.Key()
		was, known := next.buckets[bucketOf(key)][key]
		if known {
			e = was.Merge(e)
		}
		sum := xxh3.Hash(Encode(e))
		if known && sum == was.sum || !known && next.len >= EntriesMax || next.isObsolete(e) {
			continue
		}
		if next == t {
			next = new(*t)
		}
		next.replace(key, row{e, sum}, &own)
		next.deleteObsolete(key, &own)
		changed = append(changed, e)
		if e.Server != nil || As[Revocation](e) != nil {
			next.trust++
		}
		if e.Server != nil && !known {
			next.servers = slices.SortedFunc(slices.Values(append(slices.Clone(next.servers), e.Server.ID)), record.ServerID.Compare)
		}
	}
	return next, changed
}

// ownersFirst yields the entries that have an owner after all others, so that none is judged by an outdated owner. Files
// and messages list their entries in any order.
func ownersFirst(entries []Entry) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for _, owned := range []bool{false, true} {
			for _, e := range entries {
				if e.kind().isOwned() == owned && !yield(e) {
					return
				}
			}
		}
	}
}

// unshared marks the maps that a new Metadata no longer shares with the one that it was copied from.
type unshared struct{ buckets, index [Buckets]bool }

// replace sets the row of a key, or deletes it if now is zero.
func (t *Metadata) replace(key Key, now row, own *unshared) {
	b := bucketOf(key)
	rows := unshare(&t.buckets[b], &own.buckets[b])
	was := rows[key]
	t.len -= len(rows)
	if now == (row{}) {
		delete(rows, key)
	} else {
		rows[key] = now
	}
	t.len += len(rows)
	t.sums[b] += now.sum - was.sum
	t.index.move(key, was.terms(), now.terms(), &own.index)
}

func (t *Metadata) deleteObsolete(owner Key, own *unshared) {
	for _, key := range t.index.keys(ownedBy(owner)) {
		if e, _ := t.Get(key); t.isObsolete(e) {
			t.replace(key, row{}, own)
		}
	}
}

func (t *Metadata) isObsolete(e Entry) bool {
	_, obsolete := e.kind().obsoletedBy(t, e.value())
	return obsolete
}

// WithOwners returns entries, preceded by their owners. A server that gets this list does not judge an entry obsolete by
// an outdated owner.
func (t *Metadata) WithOwners(entries []Entry) (list []Entry) {
	for _, e := range entries {
		if owner, known := e.kind().owner(t, e.value()); known && !slices.Contains(list, owner) {
			list = append(list, owner)
		}
	}
	return append(list, entries...)
}

// Overtaker returns the entry that supersedes a command's change: a later version, or an owner that makes it obsolete.
func (t *Metadata) Overtaker(sent Entry) (Entry, bool) {
	if stored, ok := t.Get(sent.Key()); ok && stored.Overtakes(sent) {
		return stored, true
	}
	return sent.kind().obsoletedBy(t, sent.value())
}

// unshare replaces the shared map *m by a private copy, unless *own says that it is one already. It returns the copy.
func unshare[K comparable, V any](m *map[K]V, own *bool) map[K]V {
	if !*own {
		*m = maps.Clone(*m)
		*own = true
		if *m == nil {
			*m = map[K]V{}
		}
	}
	return *m
}

// ChangedSince yields the entries that are new or different in t compared with an earlier version. It looks only into
// the buckets whose digests differ. It does not yield deleted entries.
func (t *Metadata) ChangedSince(earlier *Metadata) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for b := range t.buckets {
			if t.sums[b] == earlier.sums[b] {
				continue
			}
			for key, r := range t.buckets[b] {
				if r.sum != earlier.buckets[b][key].sum && !yield(r.Entry) {
					return
				}
			}
		}
	}
}

// Len returns the number of entries.
func (t *Metadata) Len() int { return t.len }

// Get returns the entry with a key.
func (t *Metadata) Get(key Key) (Entry, bool) {
	r, ok := t.buckets[bucketOf(key)][key]
	return r.Entry, ok
}

// Lookup returns the value of the entry with a key, or the zero value.
func Lookup[T any](t *Metadata, key Key) (value T, found bool) {
	e, _ := t.Get(key)
	if stored := As[T](e); stored != nil {
		return *stored, true
	}
	return value, false
}

// All yields the entries in no particular order.
func (t *Metadata) All() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for b := range t.buckets {
			for _, r := range t.buckets[b] {
				if !yield(r.Entry) {
					return
				}
			}
		}
	}
}

// Volume returns a volume's entry.
func (t *Metadata) Volume(id record.VolumeID) (Volume, bool) {
	if e, ok := t.Get(VolumeKey(id)); ok {
		return *e.Volume, true
	}
	return Volume{}, false
}

// Volumes returns the volumes in a state, sorted by name and id.
func (t *Metadata) Volumes(state VolumeState) []Volume {
	return t.VolumesWhere(func(v *Volume) bool { return v.State == state })
}

// VolumesWhere returns the volumes that pass a test, sorted by name and id. The test must not modify them.
func (t *Metadata) VolumesWhere(test func(*Volume) bool) (list []Volume) {
	for e := range t.All() {
		if e.Volume != nil && test(e.Volume) {
			list = append(list, *e.Volume)
		}
	}
	slices.SortFunc(list, func(a, b Volume) int { return cmp.Or(cmp.Compare(a.Name, b.Name), bytes.Compare(a.ID[:], b.ID[:])) })
	return list
}

// Holders returns the volumes that hold a name, as their present name or as a former name that clients still use. They
// are sorted by id.
func (t *Metadata) Holders(name string) []Volume { return Find[Volume](t, holdsName+name) }

// Recorded returns the volumes, in any state, whose Name or SectionName is name. They are sorted by id.
func (t *Metadata) Recorded(name string) []Volume { return Find[Volume](t, recordsName+name) }

// EverNamed returns the volumes, in any state, that have name among their AllNames. They are sorted by id.
func (t *Metadata) EverNamed(name string) []Volume { return Find[Volume](t, everNamed+name) }

// Former returns a volume that had a name and has given it up, by a removal or a rename. If there are several, it
// prefers a living volume.
func (t *Metadata) Former(name string) (former Volume, found bool) {
	for _, v := range t.Recorded(name) {
		if v.Change == 0 || v.State == New || v.State == Living && v.Name == name {
			continue
		}
		if former.State != Living {
			former = v
			found = true
		}
	}
	return former, found
}

// Removals returns the volumes that were removed under a name, deleted ones included, the highest Removal first.
func (t *Metadata) Removals(name string) (list []Volume) {
	for _, v := range t.Recorded(name) {
		if v.Name == name && (v.State == Removed || v.State == Gone) {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b Volume) int {
		return cmp.Or(cmp.Compare(b.Removal, a.Removal), bytes.Compare(a.ID[:], b.ID[:]))
	})
	return list
}

// Server returns a server's entry.
func (t *Metadata) Server(id record.ServerID) (Server, bool) {
	if e, ok := t.Get(ServerKey(id)); ok {
		return *e.Server, true
	}
	return Server{}, false
}

// Servers returns the servers sorted by id, retired ones included.
func (t *Metadata) Servers() (list []Server) {
	for _, id := range t.servers {
		s, _ := t.Server(id)
		list = append(list, s)
	}
	return list
}

// TrustChanges counts the changes of server entries and revocations. Only such a change can make Revokes or Retires
// refuse a further certificate.
func (t *Metadata) TrustChanges() uint64 { return t.trust }

// Revocations returns the revocations sorted by key.
func (t *Metadata) Revocations() (list []Revocation) {
	for e := range t.All() {
		if r := As[Revocation](e); r != nil {
			list = append(list, *r)
		}
	}
	slices.SortFunc(list, func(a, b Revocation) int { return cmp.Compare(a.key(), b.key()) })
	return list
}

// Digest returns a checksum of the whole directory. Equal directories have equal digests.
func (t *Metadata) Digest() (sum uint64) {
	for _, s := range t.sums {
		sum += s
	}
	return sum
}

// Sums returns the digests of the buckets.
func (t *Metadata) Sums() Sums { return t.sums }

// Differing returns the entries of each bucket whose digest differs from a peer's digest in theirs, beginning with
// bucket from. Once it has limit entries it stops, and returns the next bucket to look at. next is Buckets at the end.
func (t *Metadata) Differing(theirs *Sums, from, limit int) (list []Entry, next int) {
	for next = from; next < Buckets && len(list) < limit; next++ {
		if t.sums[next] != theirs[next] {
			for _, r := range t.buckets[next] {
				list = append(list, r.Entry)
			}
		}
	}
	return list, next
}
