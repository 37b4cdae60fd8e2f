// Package datadir stores the state that a server needs after a restart, other than the records: its identity,
// how far each volume's journal had reached, and each volume's state.
//
//	DATA/lock          held while a server runs
//	DATA/identity      cluster, server, incarnation
//	DATA/marks         how far each journal was, in two slots of 64 KiB (highwater.go)
//	DATA/journal/      package journal: the records, and the volumes' states (persist.go);
//	                   with the BALLAST that lets it start on a full disk
//	DATA/journal.place where the journal is instead, if it has a directory of its own (place.go)
//	DATA/reserve       space for the server's own files, if it has other disks (reserve.go)
//	DATA/events        the newest events; older ones are in events.old (events.go)
//	DATA/volumes/      one file for each volume that was created or removed by command (catalog.go)
//	DATA/directory     the cluster's volumes, servers and revoked certificates (package cluster/dirsync)
//	DATA/servers       the servers that joined or left by command under 0.2.0; only read (servers.go)
//	DATA/fleet         whether the server is draining, and how long its peers have been away (fleet.go)
//	DATA/invitations   of servers to come, with their keys (the program's own)
//	DATA/sums/         the checksums of the images, by volume id (package sums)
//	DATA/changes/      which blocks have changed when, by volume id (package changes)
//	DATA/disks         the server's other disks (package disks)
//	DATA/images/N.img  the volume N, unless it was given another file
//
// Files are written durably, and damage is detected and reported. Damaged state is not recreated, because a
// server that lost data must not appear intact.
package datadir

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options identifies a data directory and its server.
type Options struct {
	Dir     string
	Journal string // the journal's own directory; "": it is in Dir
	Cluster string
	Server  record.ServerID
	Files   Files
	Logger  *slog.Logger
	Wall    func() time.Time
	// Draw returns a random id, such as the incarnation of a new data directory.
	Draw func() record.Incarnation
}

// Dir is an open data directory, locked against other processes.
type Dir struct {
	Identity  Identity
	Own       Files // for the server's own small files, which may use reserved space; see Reserve
	HighWater *HighWaterFile
	Catalog   *Catalog
	Sums      *sums.Store
	Changes   *changes.Store
	locks     []io.Closer

	path      string
	files     Files
	upgrading chan struct{} // a lock, held by AllowStores
	hasStores atomic.Bool
}

// Open creates the data directory if necessary, locks it and checks its identity. It returns ErrInUse if it
// is locked, ErrIdentity if it is not this server's, and ErrJournalPlace if its journal is elsewhere.
func Open(o *Options) (*Dir, error) {
	for _, dir := range []string{o.Dir, filepath.Dir(ImageFile(o.Dir, ""))} {
		if err := o.Files.MkdirAll(dir); err != nil {
			return nil, fmt.Errorf("make data directory: %w", err)
		}
	}
	lock, err := o.Files.Lock(LockFile(o.Dir))
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", o.Dir, err)
	}
	own := withReserve(o.Files, o.Dir)
	d := &Dir{Own: own, locks: []io.Closer{lock}, Catalog: OpenCatalog(o.Dir, own), Sums: NewSums(o.Dir, o.Files), Changes: changes.NewStore(o.Files, ChangesDir(o.Dir))}
	if err = d.lockJournal(o); err == nil {
		d.Identity, err = loadIdentity(o)
	}
	if err == nil {
		d.HighWater, err = openHighWater(o)
	}
	if err != nil {
		return nil, errors.Join(err, d.unlock())
	}
	d.path, d.files, d.upgrading = o.Dir, own, make(chan struct{}, 1)
	d.hasStores.Store(d.Identity.Version == identityVersionStores)
	d.Catalog.Tidy()
	return d, nil
}

// lockJournal locks the journal's own directory, if one is configured, and pairs it with the data directory (see
// openPlace). It checks the directory first, so that a wrong one gets no lock file.
func (d *Dir) lockJournal(o *Options) error {
	dir := OwnJournalDir(o.Dir, o.Journal)
	if _, err := checkPlace(o.Files, o.Dir, dir); err != nil || dir == "" {
		return err
	}
	lock, err := o.Files.Lock(LockFile(dir))
	if err != nil {
		return fmt.Errorf("journal directory %s: %w", dir, err)
	}
	d.locks = append(d.locks, lock)
	return openPlace(o, dir)
}

func (d *Dir) unlock() (err error) {
	for _, lock := range d.locks {
		err = errors.Join(err, lock.Close())
	}
	return err
}

// Close releases the directory. No HighWater.Write may be running.
func (d *Dir) Close() error {
	err := d.HighWater.close()
	if err != nil {
		err = fmt.Errorf("close marks: %w", err)
	}
	if unlocked := d.unlock(); unlocked != nil {
		err = errors.Join(err, fmt.Errorf("release lock: %w", unlocked))
	}
	return err
}

// JournalDir returns the default path of the journal, inside the data directory. See RecordsDir for a journal that is
// configured elsewhere.
func JournalDir(data string) string { return filepath.Join(data, "journal") }

// LockFile is the file that a running server holds locked.
func LockFile(data string) string { return filepath.Join(data, "lock") }

// ImageFile returns the default path of a volume's image.
func ImageFile(data, volume string) string { return filepath.Join(data, "images", volume+".img") }

// SumsDir returns the directory of the images' checksums.
func SumsDir(data string) string { return filepath.Join(data, "sums") }

// NewSums returns the store of a data directory's checksums.
func NewSums(data string, files Files) *sums.Store { return sums.NewStore(files, SumsDir(data)) }

// ChangesDir returns the directory in which package changes tracks the changed blocks of each volume.
func ChangesDir(data string) string { return filepath.Join(data, "changes") }
