package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the [[volume]] sections of the configuration. Does: decides whether a section may create its volume,
// which is all that a section does (rule N8). Goes to: the server, which starts that volume.
//
// Such a volume needs no entry in the catalog until this server has a fact of its own to store, because the journal
// finds it by name.

var errSectionOfRemoved = errors.New("the volume was removed by command: take its [[volume]] table out; `blockrepl volume create` makes another of that name")

func errSectionOfRenamed(now string) error {
	return fmt.Errorf("the volume was renamed by command: call it %q in its [[volume]] table", now)
}

// CheckSection returns an error if a [[volume]] section of that name must not start a volume on this server. If the
// volume already exists in the cluster, the copy that the section starts waits for the members to send the data.
func (l *Volumes) CheckSection(name string) error {
	t := l.Directory.Metadata()
	for _, d := range t.Holders(name) {
		switch {
		case !d.Opens(name) || d.Name != name:
		case d.Has(l.ID) && !l.Has(d.ID):
			return nil
		case slices.Contains(d.Evicted, l.ID):
			return fmt.Errorf("server %s is no longer one of the volume's servers: take its [[volume]] table out", l.ID)
		}
	}
	if d, had := t.Former(name); had && d.State == directory.Living {
		return errSectionOfRenamed(d.Name)
	} else if had {
		return errSectionOfRemoved
	}
	// Check the catalog too. The directory lacks a volume that was removed before its creation or under release 0.2.0,
	// and knows only the first of a volume's former names.
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries.byID {
		switch {
		case !slices.Contains(e.Names(), name):
		case e.IsRemoved():
			return errSectionOfRemoved
		case e.Name != name:
			return errSectionOfRenamed(e.Name)
		}
	}
	return nil
}

// AddSection calls add to create the volume of a [[volume]] section, if CheckSection allows that and the name is free.
func (l *Volumes) AddSection(ctx context.Context, name string, add func() error) error {
	return l.Locked(ctx, name, func() error {
		if err := cmp.Or(l.CheckSection(name), l.Free(name, record.VolumeID{})); err != nil {
			return err
		}
		return add()
	})
}

// noteImage stores in the catalog the image path that a [[volume]] section gives, so that the operator can delete the
// section.
func (l *Volumes) noteImage(ctx context.Context, id record.VolumeID) error {
	v := l.Server.ByID(id)
	if v == nil {
		return nil
	}
	return l.Locked(ctx, v.Name(), func() error {
		if l.Has(id) || l.Server.ByID(id) == nil { // a command has stored an entry or removed the volume meanwhile
			return nil
		}
		e := v.Entry()
		e.State = datadir.EntryLiving
		return l.Keep(e)
	})
}
