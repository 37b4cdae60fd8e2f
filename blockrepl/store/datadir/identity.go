package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ErrIdentity means that a data directory belongs to another server or cluster, or that its identity file is
// damaged.
var ErrIdentity = errors.New("data directory is not this server's")

// Identity is the file DATA/identity, written when the data directory is created. A recreated directory
// has a new incarnation, so peers do not mistake it for the lost one.
type Identity struct {
	Version     int                `json:"version"`
	Cluster     string             `json:"cluster"`
	Server      record.ServerID    `json:"server"`
	Incarnation record.Incarnation `json:"incarnation"`
	Created     time.Time          `json:"created"`
	Sum         string             `json:"sum"` // XXH3-64 of the JSON with an empty sum
}

// The versions of the identity have the same fields. Version 2 says that disks may hold logs. Release 0.6.0 moves no log
// to a disk before it reads that, and older ones refuse it, because they would take the copies on those disks for empty ones.
const (
	identityVersion       = 1
	identityVersionStores = 2
)

// HasStores reports whether AllowStores was ever called for this data directory.
func (d *Dir) HasStores() bool { return d.hasStores.Load() }

// AllowStores durably raises the version of the identity. It must precede the first log on a disk.
func (d *Dir) AllowStores() error {
	d.upgrading <- struct{}{}
	defer func() { <-d.upgrading }()
	if d.HasStores() {
		return nil
	}
	id := d.Identity
	id.Version = identityVersionStores
	id.Sum = id.sum()
	if err := WriteJSON(d.files, identityPath(d.path), id); err != nil {
		return fmt.Errorf("raise the version of the data directory: %w", err)
	}
	d.hasStores.Store(true)
	return nil
}

// CheckIdentity returns ErrIdentity unless the data directory is new or belongs to this server and cluster.
func CheckIdentity(dir, cluster string, id record.ServerID) error {
	_, err := readIdentity(&Options{Dir: dir, Cluster: cluster, Server: id, Files: OSFiles{}})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func identityPath(dir string) string { return filepath.Join(dir, "identity") }

// loadIdentity reads and checks DATA/identity, or creates the file if it is missing.
func loadIdentity(o *Options) (Identity, error) {
	id, err := readIdentity(o)
	if errors.Is(err, fs.ErrNotExist) {
		return newIdentity(o)
	}
	return id, err
}

// decodeIdentity reads DATA/identity and verifies its checksum. It does not check which server or cluster the file
// names.
func decodeIdentity(files Files, dir string) (Identity, error) {
	path := identityPath(dir)
	b, err := readFile(files, path)
	if err != nil {
		return Identity{}, fmt.Errorf("load identity: %w", err)
	}
	var id Identity
	if err := json.Unmarshal(b, &id); err != nil {
		return Identity{}, fmt.Errorf("%w: %s is damaged: %w", ErrIdentity, path, err)
	}
	switch {
	case id.Version != identityVersion && id.Version != identityVersionStores:
		return Identity{}, fmt.Errorf("%w: %s has version %d, this program knows %d", ErrIdentity, path, id.Version, identityVersionStores)
	case id.Sum != id.sum() || id.Incarnation.IsZero():
		return Identity{}, fmt.Errorf("%w: %s is damaged: its checksum does not match", ErrIdentity, path)
	}
	return id, nil
}

func readIdentity(o *Options) (Identity, error) {
	id, err := decodeIdentity(o.Files, o.Dir)
	switch {
	case err != nil:
		return Identity{}, err
	case id.Cluster != o.Cluster:
		return Identity{}, fmt.Errorf("%w: %s is of cluster %q, the configuration says %q: %s", ErrIdentity, o.Dir, id.Cluster, o.Cluster, mismatchAdvice(o.Dir))
	case id.Server != o.Server:
		return Identity{}, fmt.Errorf("%w: %s is of server %s, the configuration says %s: %s", ErrIdentity, o.Dir, id.Server, o.Server, mismatchAdvice(o.Dir))
	}
	return id, nil
}

// mismatchAdvice tells the operator what to do if the data directory's identity differs from the configuration. An
// earlier start with a misspelt name may have created that identity.
func mismatchAdvice(dir string) string {
	return fmt.Sprintf("correct the configuration; or, if `blockrepl journal list %s` names no volume, move the directory away", dir)
}

func newIdentity(o *Options) (Identity, error) {
	id := Identity{Version: identityVersion, Cluster: o.Cluster, Server: o.Server, Incarnation: o.Draw(), Created: o.Wall().UTC()}
	id.Sum = id.sum()
	if err := WriteJSON(o.Files, identityPath(o.Dir), id); err != nil {
		return Identity{}, fmt.Errorf("make identity: %w", err)
	}
	return id, nil
}

func (id Identity) sum() string {
	id.Sum = ""
	id.Created = id.Created.UTC()
	return SumOfJSON(id)
}
