package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a reloaded configuration. Does: finds the tables that must not create a volume because a
// command removed or renamed theirs. Goes to: the server, which creates the rest.

// List records that the configuration has a table of that name, so that the table does not create an empty
// volume after its own is removed.
func (l *Volumes) List(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listed[name] = true
}

// Listed reports whether the configuration has a table of that name.
func (l *Volumes) Listed(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.listed[name]
}

// ListOnly replaces the set of configured names. Once the table of a removed volume is gone, a later table of
// that name creates a new volume. A volume that a deleted table had only begun to create is dropped.
func (l *Volumes) ListOnly(ctx context.Context, names []string) error {
	l.mu.Lock()
	was := slices.Collect(maps.Keys(l.listed))
	clear(l.listed)
	for _, name := range names {
		l.listed[name] = true
	}
	l.mu.Unlock()
	for _, name := range was {
		if v := l.Server.Volume(name); l.Listed(name) || v == nil || !v.ID().IsZero() {
			continue
		}
		done, err := l.lockNames(ctx, name)
		if err != nil {
			return err
		}
		l.Server.GiveWay(name)
		done()
	}
	for _, e := range append(l.in(datadir.EntryRemoved), l.in(datadir.EntryGone)...) {
		if !e.Shadows || slices.ContainsFunc(e.Names(), l.Listed) {
			continue
		}
		done, err := l.lockNames(ctx, e.Name)
		if err != nil {
			return err
		}
		if now, ok := l.Entry(e.UUID); ok && now.IsRemoved() {
			now.Shadows = false
			err = l.Keep(now)
		}
		done()
		if err != nil {
			return err
		}
	}
	return nil
}

// AddTable calls add to create a table's volume, unless a command has removed or renamed that volume.
func (l *Volumes) AddTable(ctx context.Context, name string, add func() error) error {
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return err
	}
	defer done()
	switch e := l.TableOf(name); {
	case e == nil:
	case e.IsRemoved():
		err = errors.New("it was removed by command: take its [[volume]] table out")
	case e.Name != name:
		err = fmt.Errorf("it was renamed by command: call it %q in its [[volume]] table", e.Name)
	}
	if err == nil {
		err = l.Free(name, record.VolumeID{})
	}
	if err != nil {
		return err
	}
	return add()
}

// TableOf returns the entry that a table of that name refers to. It returns nil if there is no such volume or
// no command has changed it.
func (l *Volumes) TableOf(name string) *datadir.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return datadir.TableOf(slices.Collect(maps.Values(l.entries)), name)
}

// ErrUntabled refuses a name whose volume is on this server's disks, but has lost its table.
func (l *Volumes) ErrUntabled(name string) error {
	return Errorf("%w: server %s has a volume %s on its disks that no [[volume]] table names any more: put the table back, or type `blockrepl volume remove %[3]s` first", ErrExists, l.ID, name)
}

// hasTable reports whether a table in the configuration refers to the volume by any of its names.
func (l *Volumes) hasTable(e *datadir.Entry) bool {
	return slices.ContainsFunc(e.Names(), func(name string) bool {
		of := l.TableOf(name)
		return l.Listed(name) && (of == nil || of.UUID == e.UUID)
	})
}
