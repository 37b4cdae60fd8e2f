package inventory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the entries of a catalog. Does: passes each volume's events to package terms, which says which volume had
// a name at what time, and adds what only the catalog knows: volumes that cannot be read. Goes to: restores, lists and
// standbys.

// TermsMax bounds the renames that a volume's description remembers, and separately its other events.
const TermsMax = 512

// asVolume returns the entry as package terms needs it.
func (e *Entry) asVolume() terms.Volume {
	v := terms.Volume{ID: e.Volume, Family: e.Family(), Cluster: e.Cluster, Events: e.Log(), Unwritten: e.Unwritten,
		Seen: slices.MaxFunc([]time.Time{e.Seen, e.Written}, time.Time.Compare)}
	if !e.Described {
		f := e.Facts()
		f.Uncounted = true
		v.Events = terms.Complete(nil, f)
	}
	if e.Manifest != nil && len(e.Manifest.Timelines) > 0 && e.Manifest.Timelines[0].From.Time > 0 {
		v.Began = time.Unix(0, e.Manifest.Timelines[0].From.Time)
	}
	for _, s := range e.Snapshots {
		v.Snapshots = append(v.Snapshots, terms.Snapshot{Name: s.Name, Number: s.Number, Taken: s.Time.UnixNano()})
	}
	return v
}

// index sorts the entries and builds c.byID and c.History. successors are the stored notes of activated standbys.
func (c *Catalog) index(successors []*archive.Description) {
	c.byID = map[record.VolumeID]*Entry{}
	slices.SortFunc(c.Entries, func(a, b *Entry) int { return cmp.Or(cmp.Compare(a.Name, b.Name), b.Written.Compare(a.Written)) })
	var volumes []terms.Volume
	for _, e := range c.Entries {
		c.byID[e.Volume], volumes = e, append(volumes, e.asVolume())
	}
	for _, d := range successors { // a successor's note is written before its description, and survives damage to the description
		if i := slices.IndexFunc(volumes, func(v terms.Volume) bool { return v.ID == d.Volume }); i >= 0 {
			volumes[i].Family, volumes[i].Events = d.Family(), terms.Merge(volumes[i].Events, d.Facts().Origin)
		} else {
			volumes = append(volumes, terms.Volume{ID: d.Volume, Family: d.Family(), Cluster: d.Cluster, Events: d.Log(), Absent: true})
		}
	}
	c.History = terms.New(volumes, terms.Words{FormatTime: client.FormatTime, IsScratch: isScratch})
}

// isScratch reports whether a name belongs to an unfinished volume, or to the temporary volume of a restore drill.
func isScratch(name string) bool {
	id, drill := strings.CutPrefix(name, client.DrillName(""))
	return strings.HasSuffix(name, client.PartialSuffix) || drill && new(record.VolumeID).UnmarshalText([]byte(id)) == nil
}

// ancestorsMax bounds the volumes that ReadLineage reads.
const ancestorsMax = 64

// ReadLineage returns a catalog of one volume and of those that it continues, which is enough to answer a query for its
// id. It takes one listing, and reads nothing of other volumes. It returns ErrMissing if the archive lacks the volume.
func ReadLineage(ctx context.Context, s objstore.Store, k archive.Key, id record.VolumeID) (*Catalog, error) {
	var entries []*Entry
	for lineage, i := []record.VolumeID{id}, 0; i < min(len(lineage), ancestorsMax); i++ {
		e, err := readableEntry(ctx, &archive.Archive{Store: s, Key: k, Volume: lineage[i]})
		if i > 0 && archive.IsUnreadable(err) { // the ancestor lies in another archive, or was deleted
			continue
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
		for _, event := range e.Log() {
			if origin := event.Origin.Volume; !origin.IsZero() && event.Cause != terms.Cloned && !slices.Contains(lineage, origin) {
				lineage = append(lineage, origin)
			}
		}
	}
	successors, err := archive.ReadSuccessors(ctx, s, k, func(x archive.Succession) bool { return x.Successor == id }, archive.IsUnreadable)
	if err != nil {
		return nil, err
	}
	c := &Catalog{Entries: entries, store: s.String()}
	c.index(successors)
	return c, nil
}

// Entry returns the entry of a volume, or nil.
func (c *Catalog) Entry(id record.VolumeID) *Entry { return c.byID[id] }

// Without returns the catalog as if the archive lacked a volume, such as the target of a restore.
func (c *Catalog) Without(id record.VolumeID) *Catalog {
	rest := *c
	rest.Entries = slices.DeleteFunc(slices.Clone(c.Entries), func(e *Entry) bool { return e.Volume == id })
	rest.History = c.History.Without(id)
	return &rest
}

// Where returns the catalog as if the archive had only the volumes that keep selects. Its errors name no other volume
// either. projectID is "" for a volume whose description cannot be read.
func (c *Catalog) Where(keep func(id record.VolumeID, projectID string) bool) *Catalog {
	kept := &Catalog{store: c.store, byID: map[record.VolumeID]*Entry{}, Unreadable: map[record.VolumeID]error{}}
	families := map[record.VolumeID]bool{}
	for _, e := range c.Entries {
		if keep(e.Volume, e.ProjectID) {
			_ = kept.add(e.Volume, e, nil) // add fails only for an error of the whole store
			kept.byID[e.Volume] = e
			families[e.Family()] = true
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(c.Unreadable), func(a, b record.VolumeID) int { return slices.Compare(a[:], b[:]) }) {
		if keep(id, "") {
			_ = kept.add(id, nil, c.Unreadable[id])
		}
	}
	if c.CheckKey() != nil {
		_ = kept.add(record.VolumeID{}, nil, archive.ErrKey)
	}
	kept.History = c.History.Visible(func(v terms.Volume) bool { return kept.byID[v.ID] != nil || v.Absent && families[v.Family] })
	return kept
}

// Resolve finds the volume that a query means, like terms.History.Resolve. It also refuses a name that more probably
// means a volume which cannot be read. An error that matches terms.ErrNone matches ErrMissing too.
func (c *Catalog) Resolve(q terms.Query) (terms.Answer, error) {
	a, err := c.History.Resolve(q)
	if err != nil {
		return a, c.explain(q.Name, err)
	}
	e := c.byID[a.Volume]
	switch {
	case q.Name != a.Name: // the query gave an id, which is unambiguous
	case e.Manifest == nil && !e.OnlyShares() && c.Damage != nil:
		return a, c.errMayBeOther(e)
	case c.nameless != nil && !a.Lasts() && (q.Time.IsZero() || !q.Time.Before(a.Until)):
		return a, fmt.Errorf("volume %s has ended, and an archived volume that cannot be read may have its name now; if you mean the earlier volume, use its ID, %.8s: %w", q.Name, a.Volume, c.nameless)
	}
	return a, nil
}

// Only returns the entry of the one volume that a name or an id can mean, for a command that deletes. Unlike Resolve,
// it does not choose among volumes of the same name, unless all but one are empty and still exist.
func (c *Catalog) Only(name string) (*Entry, error) {
	id, err := c.History.Only(name)
	if err != nil {
		return nil, c.explain(name, err)
	}
	if e := c.byID[id]; e.Name == name && e.Manifest == nil && !e.OnlyShares() && c.Damage != nil {
		return nil, c.errMayBeOther(e)
	}
	return c.byID[id], nil
}

func (c *Catalog) errMayBeOther(empty *Entry) error {
	return fmt.Errorf("volume %s has no data in the archive, and a volume that cannot be read may have the same name; if you mean the empty one, use its ID, %.8s: %w", empty.Name, empty.Volume, c.Damage)
}

// explain adds what the catalog knows to an error from looking up a name in c.History. If no volume has the name, it
// reports unreadable volumes, or lists the names that exist.
func (c *Catalog) explain(name string, err error) error {
	refusal, _ := errors.AsType[*terms.Refusal](err)
	switch {
	case !errors.Is(err, terms.ErrNone):
		return err
	case len(refusal.Candidates) > 0:
		return missing{err}
	case c.Damage != nil:
		return cmp.Or(c.CheckKey(), c.Damage)
	}
	var names []string
	for _, e := range c.Entries {
		names = append(names, e.Name)
	}
	return objstore.Absent(fmt.Sprintf("%s has no volume %q; it has %s", c.store, name, terms.Some(slices.Compact(names), ", ")))
}

// missing makes an error match ErrMissing.
type missing struct{ error }

func (e missing) Unwrap() []error { return []error{e.error, objstore.ErrMissing} }

// Find returns the volume that a name or an id means now.
func Find(ctx context.Context, s objstore.Store, k archive.Key, name string) (*Entry, error) {
	c, err := ReadCatalog(ctx, s, k)
	if err != nil {
		return nil, err
	}
	return c.Find(name)
}

// Find returns the volume that a name or an id means now.
func (c *Catalog) Find(name string) (*Entry, error) {
	a, err := c.Resolve(terms.Query{Name: name})
	if err != nil {
		return nil, err
	}
	return c.Entry(a.Volume), nil
}
