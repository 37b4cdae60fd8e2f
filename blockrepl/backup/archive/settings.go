package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package settingsync, and the pruner. Does: names, stores and reads the objects with a cluster's settings
// and audit trail, and says which of them are still needed. Goes to: the store.
//
// Such an object, a fragment, is never replaced. So servers need not agree on who writes, and a delayed write undoes nothing.

// FragmentKind says what a Fragment holds. A later release may add kinds, which this one leaves alone.
type FragmentKind uint64

// The values of FragmentKind.
const (
	FragmentOfSettings FragmentKind = 1 // the JSON of package team/settings, as one server knew it at the time Last
	FragmentOfChanges  FragmentKind = 2 // lines of one stream of the audit trail
	FragmentOfRefusals FragmentKind = 3
)

const (
	fragmentVersion = 1
	// TrailKept is how long the fragments of an audit trail stay, which is as long as the servers keep their lines.
	TrailKept = 366 * 24 * time.Hour
)

// trailBytesMax bounds the fragments of one cluster's audit trail. It holds more than a server does, so that no server
// uploads again what has been pushed out.
var trailBytesMax = map[FragmentKind]int64{FragmentOfChanges: 256 << 20, FragmentOfRefusals: 32 << 20}

// Series identifies the fragments that continue or replace each other. Cluster and Writer are results of Key.Tag.
type Series struct {
	Cluster uint64
	Kind    FragmentKind
	Writer  uint64
}

// Fragment is an object that holds the part (After, Last] of its series. The numbers are times in microseconds.
type Fragment struct {
	Series
	After, Last int64
	// Bytes and Stored come from a listing.
	Bytes  int64
	Stored time.Time
}

// Tag returns the number that stands for a name in a Series, so that the store does not learn the name.
func (k Key) Tag(name string) uint64 {
	sum := k.Sum([]byte("fragment of " + name))
	return binary.BigEndian.Uint64(sum[:])
}

// Name returns the name of the fragment's object.
func (p Fragment) Name() string {
	return fmt.Sprintf("%s/%016x-%016x-%016x-%016x-%016x", objstore.SettingsDir, p.Cluster, p.Kind, p.Writer, p.After, p.Last)
}

// ListFragments returns the fragments of all clusters.
func ListFragments(ctx context.Context, s objstore.Store) (list []Fragment, err error) {
	err = s.List(ctx, objstore.SettingsDir, "", func(o objstore.Object) error {
		n, ok := ParseHex(o.Name, 5)
		if ok && n[1] >= uint64(FragmentOfSettings) && n[1] <= uint64(FragmentOfRefusals) && n[3] < n[4] && n[4] < math.MaxInt64/2 {
			list = append(list, Fragment{Series: Series{n[0], FragmentKind(n[1]), n[2]}, After: int64(n[3]), Last: int64(n[4]), Bytes: o.Bytes, Stored: o.Time})
		}
		return nil
	})
	return list, err
}

// SplitFragments separates the fragments that a restore reads, sorted by Last, from those that another fragment contains, or that
// lie beyond the bounds of a trail.
func SplitFragments(all []Fragment, now time.Time) (needed, obsolete []Fragment) {
	var storeNow time.Time // a fragment expires only if the store's clock agrees
	for _, p := range all {
		storeNow = order.Later(storeNow, p.Stored)
	}
	cutoff := min(now.UnixMicro(), storeNow.UnixMicro()) - TrailKept.Microseconds()
	coveredFrom := map[Series]int64{}
	used := map[Series]int64{}
	for _, p := range slices.SortedStableFunc(slices.Values(all), func(a, b Fragment) int { return cmp.Or(cmp.Compare(b.Last, a.Last), cmp.Compare(a.After, b.After)) }) {
		lane := Series{Cluster: p.Cluster, Kind: p.Kind}
		from, seen := coveredFrom[p.Series]
		if seen && from <= p.After || p.Kind != FragmentOfSettings && (p.Last < cutoff || used[lane] >= trailBytesMax[p.Kind]) {
			obsolete = append(obsolete, p)
			continue
		}
		coveredFrom[p.Series] = p.After
		used[lane] += p.Bytes
		needed = append(needed, p)
	}
	slices.Reverse(needed)
	return needed, obsolete
}

// DeletableFragments returns the fragments that are obsolete even without those that are younger than age. A reader's listing
// may not show a young fragment yet, and a thief may have made that fragment.
func DeletableFragments(all []Fragment, now time.Time, age time.Duration) []Fragment {
	_, obsolete := SplitFragments(slices.DeleteFunc(slices.Clone(all), func(p Fragment) bool { return now.Sub(p.Stored) < age }), now)
	return obsolete
}

// fragmentBody is the JSON of a fragment.
type fragmentBody struct {
	Version int       `json:"version"`
	Server  string    `json:"server"`
	Written time.Time `json:"written"`
	Content []byte    `json:"content"`
}

// Put stores the fragment, unless another server has done so.
func (p Fragment) Put(ctx context.Context, s objstore.Store, k Key, server string, now time.Time, content []byte) error {
	body, err := json.Marshal(fragmentBody{Version: fragmentVersion, Server: server, Written: now.UTC(), Content: content})
	if err != nil {
		return fmt.Errorf("encode %s: %w", p.Name(), err)
	}
	if len(body) > objstore.ManifestBytes {
		return fmt.Errorf("%s has %d bytes, and may have %d", p.Name(), len(body), objstore.ManifestBytes)
	}
	err = s.Put(ctx, p.Name(), k.seal(kindFragment, p.Name(), record.CodecNone, body, len(body)), true)
	if errors.Is(err, objstore.ErrExists) {
		return nil
	}
	return err
}

// Read returns the fragment's content.
func (p Fragment) Read(ctx context.Context, s objstore.Store, k Key) ([]byte, error) {
	text, err := (&Archive{Store: s, Key: k}).read(ctx, kindFragment, p.Name(), objstore.ManifestBytes)
	if err != nil {
		return nil, err
	}
	var body fragmentBody
	err = json.Unmarshal(text, &body)
	switch {
	case body.Version > fragmentVersion:
		return nil, fmt.Errorf("%s has version %d, this program knows %d: %w", p.Name(), body.Version, fragmentVersion, ErrVersion)
	case err != nil || body.Version != fragmentVersion:
		return nil, fmt.Errorf("%s: %w: its JSON is malformed", p.Name(), objstore.ErrCorrupt)
	}
	return body.Content, nil
}
