package inventory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: commands that name an archived volume, or want all. Does: reads a volume's manifest and description. Goes
// to: catalog_read.go, which reads them all, and history.go, which says what a name means.

// Entry is one volume of an archive.
type Entry struct {
	// Description is the stored one if Described is set. Otherwise it is derived from the manifest, and has only the
	// cluster, name and size.
	archive.Description
	Described bool
	Manifest  *archive.Manifest // nil if no record was ever archived
	Seen      time.Time         // the last sign of life; ReadCatalog sets it only where one volume may have replaced another
	Unlisted  bool              // the store's listings lag, and show none of the volume's objects; only ReadCatalog sets it
	// Damage is the reason why a stored description or manifest could not be read. The other may still serve.
	Damage error

	digest uint64 // identifies the versions of the manifest and the description, like HeartbeatEntry.Digest
}

// ReadEntry reads the volume's manifest and description. It returns ErrMissing if the volume has neither, ErrVersion if a
// later release has written one of them, and ErrCold if one is in cold storage.
func ReadEntry(ctx context.Context, a *archive.Archive) (*Entry, error) {
	e, err := readableEntry(ctx, a)
	if err == nil && archive.IsWithheld(e.Damage) {
		return nil, e.Damage
	}
	return e, err
}

// readableEntry is like Entry, but puts ErrVersion or ErrCold into Damage if one of the two objects can be read.
func readableEntry(ctx context.Context, a *archive.Archive) (*Entry, error) {
	h, _, noManifest := a.ManifestOrRebuilt(ctx)
	if noManifest != nil && !archive.IsUnreadable(noManifest) {
		return nil, noManifest
	}
	d, noDescription := a.Description(ctx)
	if noDescription != nil && !archive.IsUnreadable(noDescription) {
		return nil, noDescription
	}
	e := &Entry{Manifest: h, Described: d != nil, digest: h.Digest()}
	for _, err := range []error{noManifest, noDescription} {
		if archive.IsWithheld(err) {
			e.Damage = err
		} else if !errors.Is(err, objstore.ErrMissing) {
			e.Damage = cmp.Or(e.Damage, err)
		}
	}
	switch {
	case d != nil:
		e.Description = *d
		e.digest += archive.DigestOf(d.Server, d.Written)
	case h != nil:
		e.Description = archive.Description{Volume: a.Volume, Cluster: h.Cluster, Name: h.Name, Server: h.Server, Written: h.Written}
	default:
		return nil, cmp.Or(e.Damage, objstore.ErrMissing)
	}
	if h != nil { // prefer a newer manifest: it is written before the description, and release 0.3.0 writes no description
		e.Size = max(e.Size, h.Size)
		e.Unwritten = false
		if h.Written.Sub(e.Written) > archive.SameInstant && len(h.Timelines) > 0 && e.Removed.IsZero() {
			e.Name = h.Name
			e.Written = h.Written
		}
	}
	return e, nil
}

// Catalog lists the volumes of an archive.
type Catalog struct {
	Entries []*Entry // by name, and then newest first
	History *terms.History
	// Damage joins the errors of the volumes that could not be read, or only in part.
	Damage error
	// FirstDamage is the first error of Damage, for a message of one line.
	FirstDamage error
	// DamageWithoutEntry is the part of Damage that concerns none of the Entries.
	DamageWithoutEntry error
	// Newer lists the volumes whose descriptions or manifests a later release has written. Entries may lack them.
	Newer []record.VolumeID
	// Unreadable holds the errors of the volumes that Entries lacks, except those that the key does not open.
	Unreadable map[record.VolumeID]error

	beats    *archive.Heartbeats                   // the servers' heartbeats; nil until Seen needs them
	Origins  map[record.VolumeID]*archive.Overview // cached by HasShared
	byID     map[record.VolumeID]*Entry
	store    string
	locked   error // the first ErrKey
	nameless error // the first error, other than ErrKey, that hides a volume's name
}

// add enters the result of reading one volume into the catalog. It returns err only if err concerns the whole store.
func (c *Catalog) add(id record.VolumeID, e *Entry, err error) error {
	switch {
	case err == nil:
		c.Entries = append(c.Entries, e)
		err = e.Damage
	case errors.Is(err, objstore.ErrMissing): // the volume was deleted, or has neither a manifest nor a base
		return nil
	case !archive.IsUnreadable(err):
		return err
	case errors.Is(err, archive.ErrKey):
		c.locked = cmp.Or(c.locked, err)
	case !id.IsZero():
		c.nameless = cmp.Or(c.nameless, err)
		c.Unreadable[id] = err
	}
	if errors.Is(err, archive.ErrVersion) {
		c.Newer = append(c.Newer, id)
	}
	if e == nil {
		c.DamageWithoutEntry = errors.Join(c.DamageWithoutEntry, err)
	}
	c.FirstDamage = cmp.Or(c.FirstDamage, err)
	c.Damage = errors.Join(c.Damage, err)
	return nil
}

// Seen returns the last sign of life of a volume in the catalog's store, or zero if none can be read. All volumes share
// one reading of the servers' heartbeats. If the store refuses that reading, only the volume's own heartbeat counts.
// Seen is not safe for concurrent use.
func (c *Catalog) Seen(ctx context.Context, a *archive.Archive) (time.Time, error) {
	if c.beats == nil {
		c.beats = archive.NewHeartbeats()
	}
	if err := c.beats.Poll(ctx, a.Store, a.Key, archive.HeartbeatEvery); err != nil && !objstore.IsRefusal(err) {
		return time.Time{}, err
	}
	lastVolumeHeartbeat, err := a.LastVolumeHeartbeat(ctx)
	return order.Later(lastVolumeHeartbeat, c.beats.Of(a.Volume).Seen), err
}

// CheckKey returns ErrKey if the key opens none of the archive's volumes. Clusters with different keys may share one.
func (c *Catalog) CheckKey() error {
	if len(c.Entries) > 0 || c.locked == nil {
		return nil
	}
	return fmt.Errorf("no volume of %s can be read: %w", c.store, c.locked)
}

// Matches reports whether name is the volume's name or at least the first 8 digits of its UUID.
func (e *Entry) Matches(name string) bool {
	return e.Name == name || len(name) >= 8 && strings.HasPrefix(e.Volume.String(), name)
}

// OnlyShares reports whether the volume is a clone that has no objects of its own, and is read from its origin's.
func (e *Entry) OnlyShares() bool {
	return e.Manifest == nil && e.Continues == nil && e.SameAs != nil && !e.SameAs.Wrong
}

// Doubts reports whether the store may have returned a stale manifest or description for e, which was read after the
// news n arrived. That is so if the heartbeats in n name a version that is neither e's nor one in the news earlier.
func Doubts(n archive.News, e *Entry, earlier archive.News) bool {
	return n.Outdates(archive.News{Digests: append([]uint64{e.digest}, earlier.Digests...)})
}

// Seen returns the volume's last sign of life, or zero if it has none. Unlike Catalog.Seen it fails if the store refuses
// the heartbeats, so that a caller may conclude from it that the volume is gone.
func Seen(ctx context.Context, a *archive.Archive) (time.Time, error) {
	c := &Catalog{beats: archive.NewHeartbeats()}
	if err := c.beats.Poll(ctx, a.Store, a.Key, 0); err != nil {
		return time.Time{}, err
	}
	return c.Seen(ctx, a)
}
