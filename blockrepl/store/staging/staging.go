// Package staging builds the image of a new volume before the volume exists. It makes the staging image of a clone from
// the same server's copy of the source, without network and journal. It can also fetch a clone's content from a server
// that has the snapshot, or receive a restored volume's content from the server that reads the archive.
//
// # Promise
//
// A complete staging image is durable, and holds exactly the source's content at one record number. If it was copied
// locally, it also has the source's checksums. An incomplete one never becomes a volume's image. A staging image belongs
// to no volume until [Images.Take], and a restart deletes it, so a crash leaves nothing that could pass for a clone.
//
// # How
//
// The source stays in use. Each short range is first shared or copied as it is now. Then the blocks that have
// changed since the snapshot are overwritten with their old contents. The snapshot store saves those before the source
// changes, so they cover every block that was too new when it was copied.
//
//	XFS, btrfs   a reflink for each range
//	thin LVM     one snapshot, before the first range
//	otherwise    a copy of the blocks that are not zero
//
// A staging image advances only during [Images.Advance], [Images.Fetch] or [Images.Put]. The package has no goroutines.
//
//	staging.go  Images: the staging images of one server, and their files
//	copy.go     one range after the other
//	fetch.go    a staging image on a server that lacks the snapshot
//	fill.go     the batches of a restore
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

// suffix ends the file name of a staging image ("draft" on disk). No volume's image has it.
const suffix = ".draft"

var errTooLate = errors.New("the clone was created without this copy, or the server stops")

// Server is the server that keeps the staging images.
type Server interface {
	// Open creates and opens an empty image, or an LVM snapshot of from. key is that of the Spec.
	Open(path string, key record.VolumeID, size int64, from *image.Image) (img *image.Image, thin bool, err error)
	// OpenEmpty creates and opens an empty image, as for a restore, and reserves dataBytes for it. key is that of the
	// Spec.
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

// Spec describes a staging image.
type Spec struct {
	Key    record.VolumeID // identifies the staging image; a later Spec with the same source and record number continues it
	Volume record.VolumeID // the new volume that is to get the image
	Name   string          // of that volume
	Source record.VolumeID
}

// Source is the content to copy.
type Source struct {
	Image *image.Image
	View  *snapshot.View
}

// Images holds the staging images of one server. It is safe for concurrent use.
type Images struct {
	server Server
	dir    string
	sumsOf func(path string) (*sums.Store, error)
	// rangeLock is held while one range is copied, so that a client of a source waits for at most one reflink, however
	// many clones are being made.
	rangeLock chan struct{}
	gate      *pacer.Gate

	mu   sync.Mutex                        // guards list and the marked fields of its images; no I/O under it
	list map[record.VolumeID]*stagingImage // by Spec.Key; nil after Close
}

type stagingImage struct {
	busy chan struct{} // a lock for the fields below that are not marked

	spec    Spec
	seq     record.Seq
	path    string
	img     *image.Image // nil: not begun
	table   *sums.Table
	sums    *sums.Store // has table
	thin    bool
	fetched bool  // Fetch has begun the image, so the bytes from done on may be another volume's
	done    int64 // all bytes below this offset are final

	// These fields are used only by a restore.
	next  uint64 // the number of the next batch
	note  string
	moved chan struct{} // closed when a waiting batch should look again

	// Guarded by Images.mu.
	volumes  [2]record.VolumeID // the volumes whose checksum files the image may be using: of the previous Spec, and of the latest
	complete bool
	usedAt   time.Time
}

// New returns the Images of a server whose images are in dir. sumsOf returns the place for the checksums of the image at
// path. gate may be nil.
func New(server Server, dir string, sumsOf func(path string) (*sums.Store, error), gate *pacer.Gate) *Images {
	return &Images{server: server, dir: dir, sumsOf: sumsOf, gate: gate, rangeLock: make(chan struct{}, 1), list: map[record.VolumeID]*stagingImage{}}
}

// Tidy deletes the files of staging images that were left before the server's restart.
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

// Advance begins or continues a staging image, and copies into it for about the time limit. It returns how many bytes
// are final. When all bytes are, the image is complete. After an error other than the context's, the staging image is
// deleted.
func (ds *Images) Advance(ctx context.Context, o Spec, from Source, limit time.Duration) (done int64, err error) {
	open := func(d *stagingImage) (err error) {
		d.img, d.thin, err = ds.server.Open(d.path, o.Key, from.View.Size, from.Image)
		return err
	}
	return ds.advance(ctx, o, from.View.Seq, from.View.Size, false, open, func(d *stagingImage) error { return ds.copy(ctx, d, from, limit) })
}

// advance locks the staging image of o, and calls work to bring it nearer to the source's content at record number seq.
// It first calls open to create the image, unless there is one for that content already.
func (ds *Images) advance(ctx context.Context, o Spec, seq record.Seq, size int64, fetches bool, open, work func(*stagingImage) error) (done int64, err error) {
	d, err := ds.lock(ctx, o.Key, true)
	if d == nil {
		return 0, cmp.Or(err, errTooLate)
	}
	defer ds.unlock(d)
	if d.fetched && !fetches { // start over: a local copy skips the source's holes, and would leave another volume's blocks there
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

// lock returns the locked staging image of a key, or nil if there is none. With create it adds a missing one, unless
// Close was called.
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

// prepare makes d the staging image for o. It keeps the content that an earlier Spec has left, if that has the same
// source and record number. Otherwise it calls open, which sets d.img.
func (ds *Images) prepare(d *stagingImage, o Spec, seq record.Seq, size int64, open func() error) error {
	if d.img != nil && d.spec == o && d.seq == seq {
		return nil
	}
	ds.mu.Lock()
	d.volumes = [2]record.VolumeID{d.spec.Volume, o.Volume}
	d.complete = false
	ds.mu.Unlock()
	if ds.server.Has(o.Volume) { // if not, the volume's call of Take is still to come, and will wait for d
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
		err := open()
		if err != nil {
			return err
		}
		if d.sums, err = ds.sumsOf(d.path); err != nil {
			return errors.Join(err, ds.discard(d))
		}
	}
	blocks := (size + image.BlockBytes - 1) / image.BlockBytes
	was := d.spec.Volume
	old := d.table
	d.table = d.sums.Open(sums.Options{ID: o.Volume, Blocks: blocks, Anew: true, Blank: true})
	d.spec = o
	d.img.UseSums(d.table)
	if old == nil {
		return nil
	}
	d.table.CopyFrom(old, 0, blocks)
	old.Close()
	return d.sums.Remove(was)
}

// discard deletes the files of d.
func (ds *Images) discard(d *stagingImage) (err error) {
	if d.img != nil {
		_ = d.img.Close() // its content no longer matters
	}
	if d.table != nil {
		err = d.sums.Remove(d.spec.Volume)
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

// drop deletes a staging image, which the caller has locked.
func (ds *Images) drop(key record.VolumeID, d *stagingImage) error {
	err := ds.discard(d)
	ds.mu.Lock()
	defer ds.mu.Unlock()
	delete(ds.list, key)
	return err
}

// Drop deletes the staging image of a key, if it exists.
func (ds *Images) Drop(ctx context.Context, key record.VolumeID) error {
	d, err := ds.lock(ctx, key, false)
	if d == nil {
		return err
	}
	defer ds.unlock(d)
	return ds.drop(key, d)
}

// find returns the key of the staging image that may be using a volume's id. complete reports whether the image is
// finished, and meant for that volume.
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

// Complete reports whether the volume has a complete staging image, which Take would move into place.
func (ds *Images) Complete(volume record.VolumeID) bool {
	_, complete := ds.find(volume)
	return complete
}

// Take moves a volume's complete staging image to path, and leaves its checksums under the volume's id. It deletes an
// incomplete one. The server must call Take before it opens a new clone, and after Server.Has has become true.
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

// Sweep deletes the staging images whose keys are no longer wanted. Two kinds are kept for the time wait after their
// last use: a complete image, because its server may be about to learn of the volume, and an image that a running clone
// may still advance.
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

// Close waits for the calls in progress, and deletes all staging images. Later calls of Advance fail.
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
