// Package settingsync backs up a cluster's projects, revocations and audit trail, and brings them into a cluster that
// restores or follows the archive. Package team/settings decides what is taken over, by the rules C1 to C5.
//
//	archive.go  reads the fragments of an archive
//	upload.go   stores the fragments that an archive lacks, and locks and deletes fragments
//	saver.go    the job that does so on every server
//	adopt.go    stores an archive's settings and audit trail in this cluster
//	publish.go  publishes the templates of a restored or activated volume
//	join.go     gives a project the id that it has in another cluster
package settingsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// Archive is an open archive.
type Archive struct {
	Store objstore.Store
	Key   archive.Key
}

// fragmentsOf lists the fragments of the clusters with these names.
func (a Archive) fragmentsOf(ctx context.Context, clusters ...string) ([]archive.Fragment, error) {
	names := a.byTag(clusters)
	all, err := archive.ListFragments(ctx, a.Store)
	return slices.DeleteFunc(all, func(p archive.Fragment) bool {
		_, wanted := names[p.Cluster]
		return !wanted
	}), err
}

func (a Archive) byTag(clusters []string) map[uint64]string {
	names := map[uint64]string{}
	for _, name := range clusters {
		names[a.Key.Tag(name)] = name
	}
	return names
}

// isDenied reports whether the store does not let the keys use objstore.SettingsDir.
func isDenied(err error) bool {
	return objstore.IsRefusal(err) && !errors.Is(err, objstore.ErrCold)
}

// isUnusable reports whether an error is about one fragment, and will come again.
func isUnusable(err error) bool {
	return errors.Is(err, objstore.ErrCorrupt) || errors.Is(err, objstore.ErrCold) || errors.Is(err, archive.ErrKey) || errors.Is(err, audit.ErrExcerpt)
}

func (a Archive) readSettings(ctx context.Context, p archive.Fragment) (settings.Settings, error) {
	content, err := p.Read(ctx, a.Store, a.Key)
	if err != nil {
		return settings.Settings{}, err
	}
	s, err := settings.Decode(content)
	if err != nil {
		return s, fmt.Errorf("%s: %w: %w", p.Name(), objstore.ErrCorrupt, err)
	}
	return s, nil
}

// mergeSettings merges the settings among the fragments. Each server stores all settings, so a damaged fragment is an error
// only if no other can be read.
func (a Archive) mergeSettings(ctx context.Context, fragments []archive.Fragment) (all settings.Settings, damage, _ error) {
	for _, p := range fragments {
		if p.Kind != archive.FragmentOfSettings {
			continue
		}
		switch s, err := a.readSettings(ctx, p); {
		case isUnusable(err):
			damage = err
		case err != nil:
			return all, nil, err
		default:
			all = all.Merge(s)
		}
	}
	if all.IsEmpty() {
		return all, nil, damage
	}
	return all, damage, nil
}

// trail is the part of an audit.Trail that is backed up and restored.
type trail interface {
	Ends() ([]audit.End, error)
	Export(stream string, after int64) (audit.Excerpt, error)
	Import(ctx context.Context, cluster string, lines []byte) error
}

// lackedBy returns the fragments with lines that a trail lacks.
func (a Archive) lackedBy(t trail, fragments []archive.Fragment, now time.Time) ([]archive.Fragment, error) {
	ends, err := t.Ends()
	if err != nil {
		return nil, err
	}
	has := map[uint64]int64{}
	for _, end := range ends {
		has[a.Key.Tag(end.Stream)] = end.Last
	}
	lacked := slices.DeleteFunc(slices.Clone(fragments), func(p archive.Fragment) bool {
		return p.Kind == archive.FragmentOfSettings || p.Last <= max(has[p.Writer], now.Add(-archive.TrailKept).UnixMicro())
	})
	// Two clusters may hold one stream in different fragments, and a trail takes no line before one that it has.
	slices.SortStableFunc(lacked, func(a, b archive.Fragment) int { return cmp.Compare(a.After, b.After) })
	return lacked, nil
}

// importTrail adds fragments to a trail, and counts them. labels has the cluster that the entries are to name, by tag.
// It skips a damaged fragment, whose gap the trail shows to its readers.
func (a Archive) importTrail(ctx context.Context, t trail, fragments []archive.Fragment, labels map[uint64]string) (imported int, damage, err error) {
	type download struct {
		lines []byte
		err   error
	}
	err = objstore.Prefetch(ctx, fragments, func(ctx context.Context, p archive.Fragment) (d download, _ error) {
		d.lines, d.err = p.Read(ctx, a.Store, a.Key)
		return d, nil
	}, func(p archive.Fragment, d download) error {
		if d.err == nil {
			d.err = t.Import(ctx, labels[p.Cluster], d.lines)
		}
		switch {
		case d.err == nil:
			imported++
		case isUnusable(d.err) && !errors.Is(d.err, objstore.ErrCold): // a cold fragment can be thawed, but not added later
			damage = d.err
			return nil
		}
		return d.err
	})
	return imported, damage, err
}
