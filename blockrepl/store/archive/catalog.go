package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: commands that name an archived volume, or want all. Does: reads every head and description, and
// decides which volume a name means. Goes to: the list, restores and standbys.

// Entry is one volume of an archive.
type Entry struct {
	// Description is made from the head unless Described is set. It then has only the cluster, name and size.
	Description
	Described bool
	Head      *Head     // nil if no record was ever archived
	Seen      time.Time // the last pulse; ReadCatalog sets it only where Replaces needs it
	Unlisted  bool      // the store's listings lag, and show none of its objects; only ReadCatalog sets it
	// Damage is the reason why a stored description or head could not be read. The other may still serve.
	Damage error
}

// Entry reads the volume's head and description. It returns ErrMissing if it has neither.
func (a *Archive) Entry(ctx context.Context) (*Entry, error) {
	h, _, noHead := a.headOrRebuilt(ctx)
	if noHead != nil && !IsDamage(noHead) {
		return nil, noHead
	}
	d, noDescription := a.Description(ctx)
	if noDescription != nil && !IsDamage(noDescription) {
		return nil, noDescription
	}
	e := &Entry{Head: h, Described: d != nil}
	for _, err := range []error{noHead, noDescription} {
		if !errors.Is(err, ErrMissing) {
			e.Damage = cmp.Or(e.Damage, err)
		}
	}
	switch {
	case d != nil:
		e.Description = *d
	case h != nil:
		e.Description = Description{Volume: a.Volume, Cluster: h.Cluster, Name: h.Name, Server: h.Server, Written: h.Written}
	default:
		return nil, cmp.Or(e.Damage, ErrMissing)
	}
	if h != nil { // the head changes first, and alone under release 0.3.0
		e.Size, e.Unwritten = max(e.Size, h.Size), false
		if h.Written.After(e.Written) && len(h.Lines) > 0 && e.Removed.IsZero() {
			e.Name, e.Written = h.Name, h.Written
		}
	}
	return e, nil
}

// Catalog lists the volumes of an archive.
type Catalog struct {
	Entries []*Entry // by name, and then newest first
	// Damage joins the errors of the volumes that could not be read, or only in part.
	Damage error
	store  string
	locked error // the first ErrKey
}

// Stored returns the UUIDs of the volumes that have objects in a store, among any stray names.
func Stored(ctx context.Context, s Store) (map[string]bool, error) {
	dirs, err := s.Dirs(ctx, volumesDir)
	names := map[string]bool{}
	for _, name := range dirs {
		names[name] = true
	}
	for _, dir := range []string{headsDir, descriptionsDir} {
		if err == nil {
			err = s.List(ctx, dir, "", func(o Object) error {
				if dir == headsDir || new(record.VolumeID).UnmarshalText([]byte(o.Name)) == nil {
					names[o.Name] = true
				}
				return nil
			})
		}
	}
	return names, err
}

// ReadCatalog takes three listings, three reads, and two more for each volume. For one that was restored it also
// reads the pulse.
func ReadCatalog(ctx context.Context, s Store, k Key) (*Catalog, error) {
	names, err := Stored(ctx, s)
	if err != nil {
		return nil, err
	}
	hidden, err := unlisted(ctx, s, time.Now(), names)
	if err != nil {
		return nil, err
	}
	for _, name := range hidden {
		names[name] = true
	}
	type result struct {
		entry *Entry
		err   error
	}
	c := &Catalog{store: s.String()}
	err = prefetch(ctx, slices.Sorted(maps.Keys(names)), func(ctx context.Context, name string) (r result, _ error) {
		a := &Archive{Store: s, Key: k}
		if a.Volume.UnmarshalText([]byte(name)) != nil {
			return result{err: fmt.Errorf("%s: %w: the name is no volume's", join(headsDir, name), ErrCorrupt)}, nil
		}
		r.entry, r.err = a.Entry(ctx)
		return r, nil
	}, func(name string, r result) error {
		switch {
		case r.err == nil:
			r.entry.Unlisted = slices.Contains(hidden, name)
			c.Entries, c.Damage = append(c.Entries, r.entry), errors.Join(c.Damage, r.entry.Damage)
		case errors.Is(r.err, ErrMissing): // deleted, or without a base
		case IsDamage(r.err):
			c.Damage = errors.Join(c.Damage, r.err)
			if c.locked == nil && errors.Is(r.err, ErrKey) {
				c.locked = r.err
			}
		default:
			return r.err
		}
		return nil
	})
	for _, old := range c.Entries {
		if err == nil && c.ReplacedBy(old) != nil {
			old.Seen, err = (&Archive{Store: s, Key: k, Volume: old.Volume}).Seen(ctx)
		}
	}
	slices.SortFunc(c.Entries, func(a, b *Entry) int { return cmp.Or(cmp.Compare(a.Name, b.Name), b.Written.Compare(a.Written)) })
	return c, err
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

// Replaces reports whether e has taken the place of old: as its successor, or as a restore under its name after which
// old gave no sign of life. Such a restore has read old, or the state from which old began.
//
// e needs no base for that: until it has one, a restore of e reads the volume that it continues.
func (e *Entry) Replaces(old *Entry) bool {
	o := e.Continues
	if o == nil || e.Volume == old.Volume {
		return false
	}
	if o.Successor {
		return (o.Volume == old.Volume || o.Family == old.Family()) && o.Generation > old.Generation()
	}
	heir := o.Volume == old.Volume && (o.SameName || e.Name == old.Name)
	twin := old.Continues != nil && old.Continues.Volume == o.Volume && old.Continues.Number == o.Number && e.Name == old.Name
	return (heir || twin) && e.Removed.IsZero() && old.Written.Before(o.Time) && old.Seen.Before(o.Time)
}

// ReplacedBy returns the volume that has taken the place of old, or nil.
func (c *Catalog) ReplacedBy(old *Entry) *Entry {
	if i := slices.IndexFunc(c.Entries, func(e *Entry) bool { return e.Replaces(old) }); i >= 0 {
		return c.Entries[i]
	}
	return nil
}

// ErrSeveral means that a name matches more than one archived volume.
var ErrSeveral = errors.New("several volumes of the archive have this name")

// Find returns the volume with the given name or UUID, among those that skip does not reject. Of several namesakes it
// prefers one with data, since a rebuilt cluster describes its own empty vol0; then one that was not removed, and
// then one that was not replaced.
func (c *Catalog) Find(name string, skip func(*Entry) bool) (*Entry, error) {
	empty := func(e *Entry) bool {
		return e.Head == nil && (e.Unwritten || !slices.ContainsFunc(c.Entries, e.Replaces))
	}
	return c.find(name, skip, empty, func(e *Entry) bool { return !e.Removed.IsZero() }, func(e *Entry) bool { return c.ReplacedBy(e) != nil })
}

// FindOnly is like Find, but chooses among namesakes only if all others are empty volumes that still exist.
func (c *Catalog) FindOnly(name string) (*Entry, error) {
	return c.find(name, func(*Entry) bool { return false }, func(e *Entry) bool { return e.Unwritten && e.Removed.IsZero() })
}

// find drops the namesakes that fail each of the tests in turn, unless none would be left.
func (c *Catalog) find(name string, skip func(*Entry) bool, tests ...func(*Entry) (worse bool)) (*Entry, error) {
	var found []*Entry
	var names []string
	for _, e := range c.Entries {
		if skip(e) {
			continue
		}
		names = append(names, e.Name)
		if e.Matches(name) {
			found = append(found, e)
		}
	}
	for _, worse := range tests {
		if better := slices.DeleteFunc(slices.Clone(found), worse); len(better) > 0 {
			found = better
		}
	}
	switch {
	case len(found) > 1:
		a, b := found[0], found[1]
		return nil, fmt.Errorf("%w: %s, written until %s, and %s, until %s; use the ID of the one you mean (`blockrepl backup restore` takes it as --source ID)", ErrSeveral,
			a.Volume.String()[:8], moment(a.Written.UnixNano()), b.Volume.String()[:8], moment(b.Written.UnixNano()))
	case len(found) == 1 && (found[0].Head != nil || c.Damage == nil || found[0].Name != name):
		return found[0], nil
	case len(found) == 1:
		return nil, fmt.Errorf("volume %s has no data in the archive, and a volume that cannot be read may have the same name; if you mean the empty one, use its ID, %.8s: %w", name, found[0].Volume, c.Damage)
	case c.Damage != nil:
		return nil, cmp.Or(c.CheckKey(), c.Damage)
	}
	return nil, absent(fmt.Sprintf("%s has no volume %q; it has %s", c.store, name, some(slices.Compact(names))))
}

// Find reads the catalog and calls its Find. It skips the volume except, the target of a restore.
func Find(ctx context.Context, s Store, k Key, name string, except record.VolumeID) (*Entry, error) {
	c, err := ReadCatalog(ctx, s, k)
	if err != nil {
		return nil, err
	}
	return c.Find(name, func(e *Entry) bool { return e.Volume == except })
}

// absent is ErrMissing with a text of its own.
type absent string

func (e absent) Error() string        { return string(e) }
func (e absent) Is(target error) bool { return target == ErrMissing }

// namesMax bounds the names in a message.
const namesMax = 20

// some lists the last names.
func some(names []string) string {
	if n := len(names) - namesMax; n > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[n:], ", "), n)
	}
	return cmp.Or(strings.Join(names, ", "), "none")
}
