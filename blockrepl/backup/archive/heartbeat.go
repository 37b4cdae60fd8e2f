package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each server that archives volumes, even while nobody writes. Does: stores one sign of life for all of
// them, with an entry that says how far each has got. Goes to: heartbeat_read.go.
//
//	heartbeats/SERVER.PERIOD         the heartbeat: the entries that differ from those in its list
//	heartbeats/SERVER.list-RANDOM    a list of entries, which never changes; readers fetch it once
//	heartbeats/servers.PERIOD        the names of the period's heartbeats, for stores whose listings lag
//	heartbeats/activated.PERIOD      changes whenever a successor is noted
//
// A heartbeat and its list hold states, not events, so a reader loses nothing if it misses some. No promise depends on
// a deletion: old objects only take space.

// HeartbeatEntry is what a server says about one volume of which it has a copy in sync.
type HeartbeatEntry struct {
	Volume record.VolumeID `json:"volume"`
	Epoch  record.Epoch    `json:"epoch,omitzero"`   // the epoch of the server's roster (membership)
	Number record.Seq      `json:"number"`           // the last committed record
	Stored record.Seq      `json:"stored,omitempty"` // the last record that the server has seen in the archive
	// Digest changes when the server has seen another manifest or description.
	Digest uint64 `json:"digest,string"`
	// Segments holds the names of the segments that the server has just stored, with spaces between them.
	Segments string `json:"parts,omitempty"`
	// Suspended is set if the volume takes no writes at this server. Servers that it cannot reach may have later
	// records.
	Suspended bool `json:"suspended,omitempty"`
	// Ended is zero while the server still reports the volume as live. Afterwards it is the time of the last heartbeat
	// that did so, in Unix nanoseconds.
	Ended int64 `json:"ended,omitempty"`
}

// heartbeat is a server's stored sign of life, whose entries were true at Time. A stored list of entries has the same
// form, with only Version and Entries.
type heartbeat struct {
	Version int       `json:"version"`
	Time    time.Time `json:"time,omitzero"` // by the server's clock
	// Run identifies the writer's process, and Count orders the heartbeats of one Run whatever its clock does.
	Run     uint64           `json:"run,string,omitempty"`
	Count   uint64           `json:"count,omitempty"`
	List    string           `json:"list,omitempty"`
	Entries []HeartbeatEntry `json:"notices,omitempty"`
}

const (
	// HeartbeatEvery is the longest interval between a server's heartbeats, and HeartbeatGap the shortest. The gap
	// keeps each object below the 10,000 versions that some stores allow.
	HeartbeatEvery = time.Minute
	HeartbeatGap   = 5 * time.Second
	// HeartbeatPeriod is how long heartbeats replace each other under one name.
	HeartbeatPeriod = 12 * time.Hour
	// noteBytes bounds the note of an activation, and a volume's own heartbeat.
	noteBytes = 1024

	heartbeatVersion = 1
	serversStem      = "servers"
	activatedStem    = "activated"
	listMark         = ".list-"

	// inlineMax is the number of changed entries that a heartbeat carries itself before the server stores a new list of
	// all entries. A list is used for at least listFor. It is replaced after listAgain, in case the store has lost it.
	inlineMax = 16
	listFor   = 10 * time.Minute
	listAgain = time.Hour
	// endedFor is how long a server's heartbeats keep the entry of a volume that is no longer live there. endedMax
	// bounds the number of such entries.
	endedFor = 7 * 24 * time.Hour
	endedMax = 4096
	// serversMax bounds the heartbeats that one period names, and those that a reader follows.
	serversMax = 4096
)

// periodic returns the name of an object in objstore.HeartbeatsDir that is replaced often, and so gets a new name twice a day.
func periodic(stem string, at time.Time) string { return stem + "." + periodName(at) }

// periodName returns the start of a period in Unix seconds, as 8 hexadecimal digits.
func periodName(at time.Time) string {
	return fmt.Sprintf("%08x", uint32(at.Truncate(HeartbeatPeriod).Unix()))
}

// isHeartbeat reports whether a name in objstore.HeartbeatsDir is that of a heartbeat.
func isHeartbeat(name string) bool {
	server, period, _ := strings.Cut(name, ".")
	_, ok := ParseHex(server+"-00000000"+period, 2)
	return ok
}

func readHeartbeat(ctx context.Context, s objstore.Store, k Key, name string) (h heartbeat, err error) {
	name = objstore.Join(objstore.HeartbeatsDir, name)
	b, err := s.Get(ctx, name, objstore.ManifestBytes+1024)
	if err != nil {
		return h, err
	}
	err = openJSON(k, kindHeartbeat, name, b, &h)
	switch {
	case h.Version > heartbeatVersion:
		return h, fmt.Errorf("%s has version %d, this program knows %d: %w", name, h.Version, heartbeatVersion, ErrVersion)
	case err == nil && (h.Version < 1 || h.List != "" && !isList(h.List)):
		return h, fmt.Errorf("%s: %w: the heartbeat is malformed", name, objstore.ErrCorrupt)
	}
	return h, err
}

func isList(name string) bool {
	server, random, _ := strings.Cut(name, listMark)
	_, ok := ParseHex(server+"-"+random, 2)
	return ok
}

// HeartbeatWriter stores the heartbeats of one server. It is not safe for concurrent use.
type HeartbeatWriter struct {
	store  objstore.Store
	key    Key
	server string
	run    uint64
	count  uint64

	entries map[record.VolumeID]HeartbeatEntry // as last stored; nil until the server's earlier heartbeat has been read
	time    time.Time                          // the time of the last heartbeat
	name    string                             // the object name of the last heartbeat
	list    entryList
	earlier []string  // the previous names of the heartbeat and its list; not deleted, because a reader may still ask for them
	checked time.Time // when name was last found in the period's servers object
}

// entryList is a stored list of heartbeat entries, to which later heartbeats refer. The zero value stands for no list.
type entryList struct {
	name    string
	entries map[record.VolumeID]HeartbeatEntry
	made    time.Time
}

// NewHeartbeatWriter returns the heartbeat writer of a server. It identifies the server by its data directory's
// incarnation, because clusters that share a store may use the same server names.
func NewHeartbeatWriter(s objstore.Store, k Key, server record.Incarnation) *HeartbeatWriter {
	h := fnv.New64a()
	h.Write(server[:])
	return &HeartbeatWriter{store: s, key: k, server: Hex16(h.Sum64()), run: rand.Uint64()}
}

// Put stores a heartbeat that reports the volumes of live as live, and all earlier ones as ended. now is the server's
// time. A server without live volumes stores one such heartbeat, and then no more.
func (w *HeartbeatWriter) Put(ctx context.Context, now time.Time, live []HeartbeatEntry) error {
	if len(live) == 0 && !anyLive(w.entries) {
		return nil
	}
	if w.entries == nil {
		if err := w.resume(ctx, now); err != nil {
			return err
		}
	}
	name := periodic(w.server, now)
	all := nextEntries(w.entries, w.time, live)
	list := w.list
	age := time.Since(w.list.made)
	if len(differing(all, list.entries)) > inlineMax && age >= listFor || list.name != "" && age >= listAgain {
		list = entryList{w.server + listMark + Hex16(rand.Uint64()), withoutOld(all, now), time.Now()}
		all = list.entries
		if err := w.put(ctx, list.name, heartbeat{Entries: differing(all, nil)}); err != nil {
			return err
		}
	}
	w.count++
	err := w.put(ctx, name, heartbeat{Time: now, Run: w.run, Count: w.count, List: list.name, Entries: differing(all, list.entries)})
	renamed := name != w.name || list.name != w.list.name
	if renamed { // even after an error, because the store may have received the heartbeat
		w.earlier = []string{w.name, w.list.name}
		w.checked = time.Time{}
	}
	w.name = name
	w.list = list
	if err != nil {
		return err
	}
	w.entries = all
	w.time = now
	if renamed {
		w.deleteOld(ctx, now)
	}
	return w.addToServers(ctx, now)
}

func (w *HeartbeatWriter) put(ctx context.Context, name string, h heartbeat) error {
	h.Version = heartbeatVersion
	name = objstore.Join(objstore.HeartbeatsDir, name)
	object, err := (&Archive{Key: w.key}).sealJSON(kindHeartbeat, name, h)
	if err != nil {
		return err
	}
	return w.store.Put(ctx, name, object, false)
}

// resume reads the server's newest heartbeat, so that a restart does not erase when a volume was last seen.
func (w *HeartbeatWriter) resume(ctx context.Context, now time.Time) error {
	names := map[string]bool{periodic(w.server, now): true}
	listed, err := listHeartbeats(ctx, w.store)
	if err != nil {
		return err
	}
	for _, o := range listed {
		if strings.HasPrefix(o.Name, w.server) {
			names[o.Name] = true
		}
	}
	last := &beat{entries: map[record.VolumeID]HeartbeatEntry{}}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		b, err := readBeat(ctx, w.store, w.key, name, nil)
		if err != nil && !IsUnreadable(err) {
			return err
		}
		if err == nil && b.Time.After(last.Time) {
			last = b
			w.name = name
		}
	}
	// The list's time stays zero, so the next Put replaces the list.
	w.entries = last.entries
	w.time = last.Time
	w.list = entryList{name: last.List}
	return nil
}

func anyLive(heartbeatEntries map[record.VolumeID]HeartbeatEntry) bool {
	for _, n := range heartbeatEntries {
		if n.Ended == 0 {
			return true
		}
	}
	return false
}

// nextEntries returns the entries for the next heartbeat: those of live, and every other entry of stored marked as
// ended. at is the time of the stored heartbeat.
func nextEntries(stored map[record.VolumeID]HeartbeatEntry, at time.Time, live []HeartbeatEntry) map[record.VolumeID]HeartbeatEntry {
	all := make(map[record.VolumeID]HeartbeatEntry, len(stored))
	for id, n := range stored {
		n.Ended = cmp.Or(n.Ended, at.UnixNano())
		n.Segments = ""
		all[id] = n
	}
	for _, n := range live {
		all[n.Volume] = n
	}
	return all
}

// withoutOld returns all without the heartbeat entries that ended more than endedFor ago, or exceed endedMax.
func withoutOld(all map[record.VolumeID]HeartbeatEntry, now time.Time) map[record.VolumeID]HeartbeatEntry {
	kept := maps.Clone(all)
	ended := 0
	newestFirst := func(a, b HeartbeatEntry) int { return cmp.Compare(b.Ended, a.Ended) }
	for _, n := range slices.SortedFunc(maps.Values(all), newestFirst) {
		if n.Ended == 0 {
			continue
		}
		ended++
		if ended > endedMax || now.Sub(time.Unix(0, n.Ended)) > endedFor {
			delete(kept, n.Volume)
		}
	}
	return kept
}

// differing returns the entries of all that are missing or different in listed, ordered by volume.
func differing(all, listed map[record.VolumeID]HeartbeatEntry) (list []HeartbeatEntry) {
	for id, n := range all {
		if listed[id] != n {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b HeartbeatEntry) int { return slices.Compare(a.Volume[:], b.Volume[:]) })
	return list
}

// deleteOld deletes the server's replaced objects, and the shared ones of past periods. It ignores failures, because
// a store may forbid deletions.
func (w *HeartbeatWriter) deleteOld(ctx context.Context, now time.Time) {
	keep := append([]string{w.name, w.list.name}, w.earlier...)
	past := periodName(now.Add(-2 * HeartbeatPeriod))
	var old []string
	_ = w.store.List(ctx, objstore.HeartbeatsDir, "", func(o objstore.Object) error {
		stem, period, _ := strings.Cut(o.Name, ".")
		if stem == w.server && !slices.Contains(keep, o.Name) || (stem == serversStem || stem == activatedStem) && period < past {
			old = append(old, o.Name)
		}
		return nil
	})
	for _, name := range old {
		if err := w.store.Delete(ctx, objstore.Join(objstore.HeartbeatsDir, name)); err != nil {
			return
		}
	}
}

// servers is the object that lists the names of all heartbeats of one period. It is never encrypted, because clusters
// with different keys share it.
type servers struct {
	Version    int      `json:"version"`
	Heartbeats []string `json:"heartbeats"`
}

// loadServers returns the names of the heartbeats of the period that contains at. It returns no names if their list is
// missing or damaged.
func loadServers(ctx context.Context, s objstore.Store, at time.Time) (names []string, tag string, err error) {
	var found servers
	name := objstore.Join(objstore.HeartbeatsDir, periodic(serversStem, at))
	b, tag, err := s.Load(ctx, name, newVolumesBytes)
	if err == nil {
		err = openJSON(nil, kindNewVolumes, name, b, &found)
	}
	if IsUnreadable(err) {
		return nil, tag, nil
	}
	return slices.DeleteFunc(found.Heartbeats, func(name string) bool { return !isHeartbeat(name) }), tag, err
}

// addToServers adds this server's heartbeat to the period's servers object. It checks again every minute, because a store
// without conditional writes may drop a name.
func (w *HeartbeatWriter) addToServers(ctx context.Context, now time.Time) error {
	if time.Since(w.checked) < HeartbeatEvery-HeartbeatGap {
		return nil
	}
	name := objstore.Join(objstore.HeartbeatsDir, periodic(serversStem, now))
	for range manifestTries {
		names, tag, err := loadServers(ctx, w.store, now)
		if err != nil {
			return err
		}
		if slices.Contains(names, w.name) {
			w.checked = time.Now()
			return nil
		}
		if !w.checked.IsZero() { // the name has vanished, so the store may have lost our list of entries too
			w.list.made = time.Time{}
		}
		names = append(names, w.name)
		object, err := new(Archive).sealJSON(kindNewVolumes, name, servers{heartbeatVersion, names[max(0, len(names)-serversMax):]})
		if err == nil {
			_, err = w.store.Swap(ctx, name, object, tag)
		}
		if !errors.Is(err, objstore.ErrExists) {
			return err
		}
	}
	return nil // many servers have begun the period at once; the next heartbeat tries again
}

// noteActivation signals that a standby was activated, by changing the result of LastActivation. It ignores a failure,
// because the readers also list the successors.
func noteActivation(ctx context.Context, s objstore.Store) {
	_ = s.Put(ctx, objstore.Join(objstore.HeartbeatsDir, periodic(activatedStem, time.Now())), []byte(Hex16(rand.Uint64())), false)
}

// LastActivation returns a text that changes whenever a standby is activated. It takes
// one read, which costs a twelfth of a listing at Amazon.
func LastActivation(ctx context.Context, s objstore.Store) (string, error) {
	b, err := s.Get(ctx, objstore.Join(objstore.HeartbeatsDir, periodic(activatedStem, time.Now())), noteBytes)
	if errors.Is(err, objstore.ErrMissing) {
		return "", nil
	}
	return string(b), err
}

// heartbeatsKept is the number of a server's heartbeats, and of its lists of entries, that readers may still need.
const heartbeatsKept = 2

// SplitHeartbeats separates the objects of objstore.HeartbeatsDir that readers may still need from those that newer objects have
// replaced. The replaced ones pile up if the servers may not delete.
func SplitHeartbeats(all []objstore.Object) (current, replaced []objstore.Object) {
	newestFirst := func(a, b objstore.Object) int { return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.Name, a.Name)) }
	seen := map[string]int{}
	for _, o := range slices.SortedFunc(slices.Values(all), newestFirst) {
		series, _, _ := strings.Cut(o.Name, ".")
		if isList(o.Name) {
			series += listMark
		}
		seen[series]++
		if seen[series] <= heartbeatsKept {
			current = append(current, o)
		} else {
			replaced = append(replaced, o)
		}
	}
	return current, replaced
}

// listHeartbeats returns the newest heartbeats of each server.
func listHeartbeats(ctx context.Context, s objstore.Store) ([]objstore.Object, error) {
	all, err := objstore.ListObjects(ctx, s, objstore.HeartbeatsDir)
	current, _ := SplitHeartbeats(all)
	return slices.DeleteFunc(current, func(o objstore.Object) bool { return !isHeartbeat(o.Name) }), err
}
