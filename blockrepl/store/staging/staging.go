// Package staging makes the image of a clone from the same server's copy of its source, without network and journal. It also
// takes the image of a restored volume from the server that reads the archive, and that of a clone from a server that has
// the snapshot.
//
// # Promise
//
// A whole draft is durable, holds exactly the source's content at one number; a local one also has the source's checksums. No
// other draft becomes a volume's image. A draft belongs to no volume until [Images.Take], and a restart deletes
// it, so a crash leaves nothing that could pass for a clone.
//
// # How
//
// The source stays in use. Each short range is first shared or copied as it is now. Then the blocks that have
// changed since the snapshot are put back from the old contents. Those are saved before the source changes, so they
// cover whatever the copy saw too new.
//
//	XFS, btrfs   a reflink for each range
//	thin LVM     one snapshot, before the first range
//	otherwise    a copy of the blocks that are not zero
//
// A draft advances only during [Images.Advance], [Images.Fetch] or [Images.Put]. The package has no goroutines.
//
//	staging.go  Drafts: the drafts of one server, and their files
//	copy.go   one range after the other
//	fetch.go  a draft on a server that lacks the snapshot
//	fill.go   the batches of a restore
package staging

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// suffix ends the name of a draft's file. No volume's image has it.
const suffix = ".draft"

var errTooLate = errors.New("the clone was created without this copy, or the server stops")

// Server is the server that keeps the drafts.
type Server interface {
	// Open creates and opens an empty image, or an LVM snapshot of from. key is that of the Spec.
	Open(path string, key record.VolumeID, size int64, from *image.Image) (img *image.Image, thin bool, err error)
	// OpenEmpty creates and opens the image of a restore, and books dataBytes for it. key is that of the Spec.
	OpenEmpty(path string, key record.VolumeID, size, dataBytes int64) (*image.Image, error)
	// List returns the names in a directory. Move and Remove durably change a closed image.
	List(dir string) ([]string, error)
	Move(from, to string) error
	Remove(path string) error
	// CheckSpace returns an error if img must not grow any further.
	CheckSpace(img *image.Image) error
	// Has reports whether the server has begun to add a volume.
	Has(id record.VolumeID) bool
}

// Spec describes a draft.
type Spec struct {
	Key    record.VolumeID // identifies the draft; a later order with the same source and number continues it
	Volume record.VolumeID // is to have the draft as its image
	Name   string          // of that volume
	Source record.VolumeID
}

// Source is the content to copy.
type Source struct {
	Image *image.Image
	View  *snapshot.View
}

// Images holds the drafts of one server. It is safe for concurrent use.
type Images struct {
	server Server
	dir    string
	sums   *sums.Store
	// rangeLock is held for one range, so that a client of a source waits for one reflink however many clones run.
	rangeLock chan struct{}
	gate      *pacer.Gate

	mu   sync.Mutex                        // guards list and the marked fields of its drafts; no I/O under it
	list map[record.VolumeID]*stagingImage // by Spec.Key; nil after Close
}

type stagingImage struct {
	busy chan struct{} // a lock for the fields below that are not marked

	spec    Spec
	seq     record.Seq
	path    string
	img     *image.Image // nil: not begun
	table   *sums.Table
	thin    bool
	fetched bool  // Fetch has begun it, so it may hold blocks of another volume from done on
	done    int64 // all bytes below are final

	// Of a restore.
	next  uint64 // the number of the next batch
	note  string
	moved chan struct{} // closed when a waiting batch should look again

	// Guarded by Images.mu.
	volumes  [2]record.VolumeID // whose files of sums it may be using: the order's, and the next order's
	complete bool
	usedAt   time.Time
}

// New returns the Images of a server whose images are in dir. gate may be nil.
func New(server Server, dir string, sums *sums.Store, gate *pacer.Gate) *Images {
	return &Images{server: server, dir: dir, sums: sums, gate: gate, rangeLock: make(chan struct{}, 1), list: map[record.VolumeID]*stagingImage{}}
}

// Tidy deletes the drafts of earlier runs.
func (ds *Images) Tidy() error {
	names, err := ds.server.List(ds.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		path := filepath.Join(ds.dir, name)
		if strings.HasSuffix(name, suffix) && !slices.ContainsFunc(ds.keys(), func(key record.VolumeID) bool { return strings.HasSuffix(name, ending(key)) }) {
			err = errors.Join(err, ds.server.Remove(path))
		}
	}
	return err
}

func ending(key record.VolumeID) string { return "~" + key.String()[:8] + suffix }

func (ds *Images) keys() []record.VolumeID {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return slices.Collect(maps.Keys(ds.list))
}

// Advance begins or continues a draft for about limit. It returns how many bytes are final; with all of them the
// draft is whole. After an error other than the context's, the draft is deleted.
func (ds *Images) Advance(ctx context.Context, o Spec, from Source, limit time.Duration) (done int64, err error) {
	open := func(d *stagingImage) (err error) {
		d.img, d.thin, err = ds.server.Open(d.path, o.Key, from.View.Size, from.Image)
		return err
	}
	return ds.advance(ctx, o, from.View.Seq, from.View.Size, false, open, func(d *stagingImage) error { return ds.copy(ctx, d, from, limit) })
}

// advance has work bring a draft nearer to the state at seq. open makes its image, if it has none of that state.
func (ds *Images) advance(ctx context.Context, o Spec, seq record.Seq, size int64, fetches bool, open, work func(*stagingImage) error) (done int64, err error) {
	d, err := ds.lock(ctx, o.Key, true)
	if d == nil {
		return 0, cmp.Or(err, errTooLate)
	}
	defer ds.unlock(d)
	if d.fetched && !fetches { // a local copy skips the source's holes, and so would keep those blocks
		err = ds.discard(d)
	}
	if err == nil {
		err = ds.prepare(d, o, seq, size, func() error { return open(d) })
	}
	d.fetched = fetches
	if err == nil {
		err = work(d)
	}
	if err == nil && d.done == size {
		err = d.img.Sync()
	}
	if err != nil && !errors.Is(err, ctx.Err()) {
		return 0, errors.Join(fmt.Errorf("copy number %d locally: %w", seq, err), ds.drop(o.Key, d))
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d.complete = err == nil && d.done == size
	return d.done, err
}

// lock returns the locked draft of a key, or nil if there is none.
func (ds *Images) lock(ctx context.Context, key record.VolumeID, create bool) (*stagingImage, error) {
	for {
		ds.mu.Lock()
		d := ds.list[key]
		if d == nil && create && ds.list != nil {
			d = &stagingImage{busy: make(chan struct{}, 1), usedAt: time.Now()}
			ds.list[key] = d
		}
		ds.mu.Unlock()
		if d == nil {
			return nil, nil
		}
		if err := clock.Take(ctx, d.busy); err != nil {
			return nil, err
		}
		ds.mu.Lock()
		current := ds.list[key] == d
		ds.mu.Unlock()
		if current {
			return d, nil
		}
		<-d.busy // it was dropped meanwhile
	}
}

func (ds *Images) unlock(d *stagingImage) {
	ds.mu.Lock()
	d.usedAt = time.Now()
	ds.mu.Unlock()
	<-d.busy
}

// prepare makes d a draft for o. It keeps the content of an earlier order if that is the same.
// Otherwise it calls open, which sets d.img.
func (ds *Images) prepare(d *stagingImage, o Spec, seq record.Seq, size int64, open func() error) error {
	if d.img != nil && d.spec == o && d.seq == seq {
		return nil
	}
	ds.mu.Lock()
	d.volumes = [2]record.VolumeID{d.spec.Volume, o.Volume}
	d.complete = false
	ds.mu.Unlock()
	if ds.server.Has(o.Volume) { // otherwise its Take is still to come, and waits for d
		return errTooLate
	}
	if d.spec.Source != o.Source || d.seq != seq || d.spec.Volume == o.Volume {
		if err := ds.discard(d); err != nil {
			return err
		}
	}
	if d.img == nil {
		d.path = filepath.Join(ds.dir, o.Name+".img"+ending(o.Key))
		d.seq = seq
		d.done = 0
		if err := ds.server.Remove(d.path); err != nil { // Tidy may have failed
			return err
		}
		if err := open(); err != nil {
			return err
		}
	}
	blocks := (size + image.BlockBytes - 1) / image.BlockBytes
	was := d.spec.Volume
	old := d.table
	d.table = ds.sums.Open(sums.Options{ID: o.Volume, Blocks: blocks, Anew: true, Blank: true})
	d.spec = o
	d.img.UseSums(d.table)
	if old == nil {
		return nil
	}
	d.table.CopyFrom(old, 0, blocks)
	old.Close()
	return ds.sums.Remove(was)
}

// discard deletes the files of d.
func (ds *Images) discard(d *stagingImage) (err error) {
	if d.img != nil {
		_ = d.img.Close() // its content no longer matters
	}
	if d.table != nil {
		err = ds.sums.Remove(d.spec.Volume)
	}
	if d.path != "" {
		err = errors.Join(err, ds.server.Remove(d.path))
	}
	d.img = nil
	d.table = nil
	d.path = ""
	d.note = ""
	d.thin = false
	d.fetched = false
	d.wake()
	return err
}

// drop deletes a locked draft.
func (ds *Images) drop(key record.VolumeID, d *stagingImage) error {
	err := ds.discard(d)
	ds.mu.Lock()
	defer ds.mu.Unlock()
	delete(ds.list, key)
	return err
}

// Drop deletes a draft if it exists.
func (ds *Images) Drop(ctx context.Context, key record.VolumeID) error {
	d, err := ds.lock(ctx, key, false)
	if d == nil {
		return err
	}
	defer ds.unlock(d)
	return ds.drop(key, d)
}

// find returns the key of the draft that concerns a volume, and whether it is the volume's whole image.
func (ds *Images) find(volume record.VolumeID) (key record.VolumeID, complete bool) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for key, d := range ds.list {
		if slices.Contains(d.volumes[:], volume) {
			return key, d.complete && d.volumes[1] == volume
		}
	}
	return key, false
}

// Complete reports whether Take would find the volume's image.
func (ds *Images) Complete(volume record.VolumeID) bool {
	_, complete := ds.find(volume)
	return complete
}

// Take moves a volume's whole draft to path, and leaves its sums under the volume's id. It deletes an unfinished
// one. The server must call it before it opens a new clone, once Server.Has is true.
func (ds *Images) Take(ctx context.Context, volume record.VolumeID, path string) (taken bool, err error) {
	key, _ := ds.find(volume)
	d, err := ds.lock(ctx, key, false)
	if d == nil {
		return false, err
	}
	defer ds.unlock(d)
	if d.spec.Volume != volume {
		return false, nil
	}
	if ds.Complete(volume) {
		err = d.img.Close()
		d.img = nil
		if err == nil {
			err = ds.server.Move(d.path, path)
		}
		taken = err == nil
		if taken {
			d.table = nil
			d.path = ""
		}
	}
	return taken, errors.Join(err, ds.drop(key, d))
}

// Sweep deletes the drafts whose keys are no longer wanted. Two kinds stay for wait after their last use: a whole
// one, since its server may be about to learn of the volume, and one that a running clone may still advance.
func (ds *Images) Sweep(ctx context.Context, ask func(key record.VolumeID) (wanted, mayAdvance bool), wait time.Duration) (err error) {
	for _, key := range ds.keys() {
		wanted, mayAdvance := ask(key)
		ds.mu.Lock()
		d := ds.list[key]
		waits := d == nil || (d.complete || mayAdvance) && (len(d.busy) > 0 || time.Since(d.usedAt) < wait)
		ds.mu.Unlock()
		if !waits && !wanted {
			err = errors.Join(err, ds.Drop(ctx, key))
		}
	}
	return err
}

// Close waits for the calls in progress, and deletes all drafts. Later calls of Advance fail.
func (ds *Images) Close() (err error) {
	ds.mu.Lock()
	list := ds.list
	ds.list = nil
	ds.mu.Unlock()
	for _, d := range list {
		d.busy <- struct{}{}
		err = errors.Join(err, ds.discard(d))
		<-d.busy
	}
	return err
}
