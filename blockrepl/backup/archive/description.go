package archive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's servers, whenever anything but its content changes. Does: stores what the volume is. Goes to:
// the list, restores and standbys.

// Description is all that the archive knows of a volume besides its content.
type Description struct {
	Version int             `json:"version"`
	Volume  record.VolumeID `json:"volume"`
	Cluster string          `json:"cluster"`
	Name    string          `json:"name"`
	Size    int64           `json:"size_bytes"`
	// Options holds every option, label and shared included, as package option names and spells them. A later
	// release may add names.
	Options   map[string]string `json:"options,omitempty"`
	Claim     string            `json:"claim,omitempty"`     // a note from which an orchestrator's driver rebuilds its objects for the volume; opaque to servers
	Snapshots []Snapshot        `json:"snapshots,omitempty"` // the named ones, oldest first
	// Unwritten is set if the volume holds only zeroes. It then needs neither a manifest nor a base.
	Unwritten bool      `json:"unwritten,omitempty"`
	Created   time.Time `json:"created,omitzero"` // zero if the journal's first record was trimmed before the volume was described
	Removed   time.Time `json:"removed,omitzero"` // zero while the volume exists
	Continues *Origin   `json:"continues,omitempty"`
	// SameAs is set for a clone that shares its origin's backup, or did so until its first write.
	SameAs *SameAs `json:"same_as,omitempty"`
	// Terms is the history of the volume's names and origins. A description of 0.4.0 lacks it, so
	// read it with Log.
	Terms []terms.Event `json:"terms,omitempty"`
	// ProjectID is the id of the project that has the volume, or had it at its removal, and Project is that project's
	// name.
	ProjectID string `json:"project_id,omitempty"`
	Project   string `json:"project,omitempty"`
	// Share is the volume's share, or its dormant share, without the secret.
	Share *client.Share `json:"share,omitempty"`
	// Templates lists the published snapshots.
	Templates []Template `json:"templates,omitempty"`

	Server       string       `json:"server"`  // the server that wrote this description
	Written      time.Time    `json:"written"` // by that server's clock; see Archive.Seen for the last sign of life
	Number       record.Seq   `json:"number"`  // the description is valid as of this record
	StateVersion StateVersion `json:"order,omitzero"`
}

// StateVersion holds the versions of the state from which a description was made, so that a lagging server does not
// undo a change. Its JSON name is "order".
type StateVersion struct {
	Naming uint64       `json:"naming,omitempty"` // the version of the volume's entry in the cluster's directory
	Epoch  record.Epoch `json:"epoch,omitzero"`
	Roster uint64       `json:"roster,omitempty"`
	// Projects is the version of the cluster's list of projects.
	Projects uint64 `json:"projects,omitempty"`
	// Share is the version of the entry of the volume's share.
	Share uint64 `json:"share,omitempty"`
	// Templates is the version of the cluster's list of templates.
	Templates uint64 `json:"templates,omitempty"`
}

// Template is a snapshot that the operators of other projects may clone.
type Template struct {
	Snapshot string    `json:"snapshot"`
	Time     time.Time `json:"time"`               // when the snapshot was taken
	Projects []string  `json:"projects,omitempty"` // their ids; without any, all projects
}

// Snapshot is a named snapshot. Number and Time identify it, because a name can be used again.
type Snapshot struct {
	Name   string     `json:"name"`
	Number record.Seq `json:"number"` // the snapshot includes the records through this number
	Time   time.Time  `json:"time"`
	Size   int64      `json:"size_bytes"`
	Held   bool       `json:"held,omitempty"`
	// AdminHeld is set if the hold is an admin's.
	AdminHeld bool `json:"admin_held,omitempty"`
	// Expires is zero if the snapshot stays until it is removed. It is an estimate, since retention counts uptime.
	Expires time.Time `json:"expires,omitzero"`
}

// Origin names the archived state from which a volume began.
type Origin struct {
	Volume record.VolumeID `json:"volume"`
	Number record.Seq      `json:"number"`        // the record number of that state, in the origin volume's numbering
	Time   time.Time       `json:"time,omitzero"` // of the restore or the activation
	// Successor is set for an activated standby, which takes the origin volume's place. A plain restore does not.
	Successor bool `json:"successor,omitempty"`
	// Generation counts the activations of standbys that led to this volume. After a failback, two volumes each name
	// the other as their origin, and the one with the higher generation is in force.
	Generation int `json:"generation,omitempty"`
	// SameName is set if a plain restore took the origin volume's name. Either volume may have been renamed since.
	SameName bool `json:"same_name,omitempty"`
	// Family is the original volume from which a chain of successors descends. Since is the successor's own record
	// number at its activation.
	Family record.VolumeID `json:"family,omitzero"`
	Since  record.Seq      `json:"since,omitempty"`
}

// String encodes the origin of a plain restore as the text that the restored volume keeps in its setting
// roster.KeyContinues.
func (o Origin) String() string {
	return fmt.Sprintf("%s:%d:%d:%t", o.Volume, o.Number, o.Time.Unix(), o.SameName)
}

// Equal reports whether two origins are the same. Either may be nil.
func (o *Origin) Equal(p *Origin) bool {
	if o == nil || p == nil {
		return o == p
	}
	a := *o
	b := *p
	a.Time = a.Time.UTC()
	b.Time = b.Time.UTC()
	return a == b
}

// ParseOrigin parses the result of Origin.String. It returns nil for any other text.
func ParseOrigin(text string) *Origin {
	var o Origin
	var seconds int64
	id, rest, _ := strings.Cut(text, ":")
	if _, err := fmt.Sscanf(rest, "%d:%d:%t", &o.Number, &seconds, &o.SameName); err != nil || o.Volume.UnmarshalText([]byte(id)) != nil {
		return nil
	}
	o.Time = time.Unix(seconds, 0).UTC()
	return &o
}

const (
	descriptionVersion = 1
	// descriptionBytes bounds a description. One with the most snapshots and terms takes 600 KiB.
	descriptionBytes = 1 << 20
)

// ErrVersion means that a later release has written an object in a format that this one cannot read. It is no damage, so
// the object is never replaced or deleted.
var ErrVersion = errors.New("use a newer one")

// LeftOut reports whether the volume has the option backup=no, so that its later writes are not archived.
func (d *Description) LeftOut() bool { return d.Options["backup"] == "no" }

// Generation returns how many activations of standbys have led to this volume, which is 0 for an original volume.
func (d *Description) Generation() int {
	if d.Continues == nil {
		return 0
	}
	return d.Continues.Generation
}

// Family returns the id of the original volume from which this one descends by activations of standbys. For any other
// volume, it returns the volume's own id.
func (d *Description) Family() record.VolumeID {
	if o := d.Continues; o != nil && o.Successor {
		return cmp.Or(o.Family, o.Volume)
	}
	return d.Volume
}

// Snapshot returns the snapshot of that name, or an error that matches ErrMissing and lists the newest ones.
func (d *Description) Snapshot(name string) (Snapshot, error) {
	var names []string
	for _, s := range d.Snapshots {
		if s.Name == name {
			return s, nil
		}
		names = append(names, s.Name)
	}
	return Snapshot{}, objstore.Absent(fmt.Sprintf("the archive has no snapshot %q of volume %s; it has %s", name, d.Name, terms.Some(names, ", ")))
}

// check returns an error if d is not a possible description of the volume.
func (d *Description) check(volume record.VolumeID) error {
	switch {
	case d.Version != descriptionVersion:
		return fmt.Errorf("its version is %d", d.Version)
	case d.Volume != volume:
		return fmt.Errorf("it describes volume %s", d.Volume)
	case !client.ValidName(d.Name):
		return fmt.Errorf("%.80q is not a volume's name", d.Name)
	case d.Size <= 0 || d.Size > record.MaxSize:
		return fmt.Errorf("a volume cannot have %d bytes", d.Size)
	}
	for _, e := range d.Terms {
		if e.Name != "" && !client.ValidName(e.Name) {
			return fmt.Errorf("%.80q in the volume's history of names is not a volume's name", e.Name)
		}
	}
	seen := map[string]bool{}
	for _, s := range d.Snapshots {
		if !client.ValidSnapshot(s.Name) || seen[s.Name] || s.Size <= 0 || s.Size > record.MaxSize {
			return fmt.Errorf("snapshot %.80q has an invalid name or size, or is listed twice", s.Name)
		}
		seen[s.Name] = true
	}
	return nil
}

// DescriptionName returns the name of the volume's description.
func (a *Archive) DescriptionName() string {
	return objstore.Join(objstore.DescriptionsDir, a.Volume.String())
}

// Description reads the volume's description. It returns ErrMissing if there is none, as after release 0.3.0.
func (a *Archive) Description(ctx context.Context) (*Description, error) {
	d, _, err := a.loadDescription(ctx, a.DescriptionName())
	return d, err
}

// loadDescription reads a description and the store's version tag for it. It returns the tag even if the object is
// damaged, so that the object can be replaced.
func (a *Archive) loadDescription(ctx context.Context, name string) (d *Description, tag string, err error) {
	b, tag, err := a.Store.Load(ctx, name, descriptionBytes+1024)
	if err != nil {
		return nil, "", err
	}
	content, err := a.Key.open(kindDescription, name, b, descriptionBytes)
	if err != nil {
		return nil, tag, err
	}
	d = new(Description)
	err = decodeJSON(content, d) // fills Version even if another field does not fit
	if d.Version > descriptionVersion {
		return nil, tag, fmt.Errorf("%s has version %d, this program knows %d: %w", name, d.Version, descriptionVersion, ErrVersion)
	}
	if err == nil {
		err = d.check(a.Volume)
	}
	if err != nil {
		return nil, tag, fmt.Errorf("%s: %w: the description is malformed: %w", name, objstore.ErrCorrupt, err)
	}
	d.dropStandIn()
	return d, tag, nil
}

// dropStandIn removes the made-up event with which release 0.6.0 ends the Terms of a clone that shares its origin's backup.
func (d *Description) dropStandIn() {
	i := slices.IndexFunc(d.Terms, func(e terms.Event) bool { return e.Cause == terms.Cloned })
	if i < 0 || !d.SameAs.Lasts() || d.SameAs.Wrong {
		return
	}
	shared := terms.Origin{Volume: d.SameAs.Origin.Volume, Number: d.SameAs.Origin.Number}
	if last := len(d.Terms) - 1; d.Terms[last] == (terms.Event{Cause: terms.Restored, Time: d.Terms[i].Time.UTC(), Origin: shared}) {
		d.Terms = d.Terms[:last]
	}
}

func (a *Archive) sealDescription(name string, d Description) ([]byte, error) {
	d.Version = descriptionVersion
	d.Volume = a.Volume
	content, err := json.Marshal(d)
	if err == nil {
		err = d.check(a.Volume)
	}
	if err == nil && len(content) > descriptionBytes {
		err = fmt.Errorf("the description has %d bytes, and may have %d", len(content), descriptionBytes)
	}
	if err != nil {
		return nil, fmt.Errorf("the description of volume %s cannot be stored: %w", d.Name, err)
	}
	return a.Key.seal(kindDescription, name, record.CodecNone, content, len(content)), nil
}

// Describe replaces the stored description by what change returns, unless that is nil, and returns the description now
// stored. change receives the stored description, or nil if that is missing or damaged, and is called again if another
// server writes meanwhile. For a newly activated standby, Describe calls PutSuccessor first.
func (a *Archive) Describe(ctx context.Context, change func(stored *Description) *Description) (*Description, error) {
	name := a.DescriptionName()
	for range manifestTries {
		stored, tag, err := a.loadDescription(ctx, name)
		if err != nil && !errors.Is(err, objstore.ErrMissing) && !errors.Is(err, objstore.ErrCorrupt) {
			return nil, err
		}
		oversized := errors.Is(err, objstore.ErrCorrupt) && tag == ""
		written := cmp.Or(stored, new(Description)).Written // change may alter stored
		d := change(stored)
		if d == nil {
			return stored, nil
		}
		if !written.IsZero() {
			d.Written = nextWritten(written, d.Written)
		}
		if stored == nil { // check the key against the manifest, so that a server with the wrong key cannot lock the others out
			if _, err := a.Manifest(ctx); err != nil && !errors.Is(err, objstore.ErrMissing) && !errors.Is(err, objstore.ErrCorrupt) {
				return nil, err
			}
		}
		object, err := a.sealDescription(name, *d)
		if err == nil && d.Continues != nil && d.Continues.Successor && (stored == nil || stored.Generation() != d.Generation() || stored.Continues == nil) {
			err = a.PutSuccessor(ctx, *d)
		}
		switch {
		case err != nil:
			return nil, err
		case oversized:
			err = a.Store.Put(ctx, name, object, false)
		default:
			_, err = a.Store.Swap(ctx, name, object, tag)
		}
		if !errors.Is(err, objstore.ErrExists) {
			return d, err
		}
	}
	return nil, fmt.Errorf("store %s: other servers keep replacing it at the same time, so this server gave up for now", name)
}

// PutSuccessor notes that a's volume, which d describes, takes the place of d.Continues.Volume. a.Store may be the
// ancestor's archive even if the successor is archived elsewhere.
func (a *Archive) PutSuccessor(ctx context.Context, d Description) error {
	name := objstore.Join(objstore.SuccessorsDir, d.Family().String()+"."+a.Volume.String())
	d.Snapshots = nil
	d.Options = nil
	d.Terms = nil
	object, err := a.sealDescription(name, d)
	if err != nil {
		return err
	}
	if err := a.Store.Put(ctx, name, object, false); err != nil {
		return err
	}
	noteActivation(ctx, a.Store)
	return nil
}

// Successors returns the successors (activated standbys) in a store, each as it was described at its last activation.
// It takes one listing, and one read for each result. A successor is in force if its Generation is above that of the
// volume that it continues. Those that the key does not open belong to other clusters, and are left out.
func Successors(ctx context.Context, s objstore.Store, k Key) ([]*Description, error) {
	return ReadSuccessors(ctx, s, k, nil, func(err error) bool { return errors.Is(err, objstore.ErrMissing) || errors.Is(err, ErrKey) })
}

// ReadSuccessors reads the notes of the successors that wanted accepts, or of all if wanted is nil. It skips a note
// that cannot be read if ignore accepts the error.
func ReadSuccessors(ctx context.Context, s objstore.Store, k Key, wanted func(Succession) bool, ignore func(error) bool) (list []*Description, err error) {
	all, err := Successions(ctx, s)
	for _, x := range all {
		if wanted != nil && !wanted(x) {
			continue
		}
		d, _, unread := (&Archive{Store: s, Key: k, Volume: x.Successor}).loadDescription(ctx, x.Name)
		switch {
		case unread == nil && d.Continues != nil:
			list = append(list, d)
		case !ignore(unread):
			err = errors.Join(err, unread)
		}
	}
	return list, err
}

// Succession is the note that a standby was activated.
type Succession struct {
	Name      string          // of the note's object, with its directory
	Successor record.VolumeID // the activated standby
}

// Successions lists the notes of all activated standbys.
func Successions(ctx context.Context, s objstore.Store) (list []Succession, err error) {
	err = s.List(ctx, objstore.SuccessorsDir, "", func(o objstore.Object) error {
		x := Succession{Name: objstore.Join(objstore.SuccessorsDir, o.Name)}
		half := len(o.Name) / 2
		if half > 0 && new(record.VolumeID).UnmarshalText([]byte(o.Name[:half])) == nil && x.Successor.UnmarshalText([]byte(o.Name[half+1:])) == nil {
			list = append(list, x)
		}
		return nil
	})
	return list, err
}

// Event returns the event of the restore or activation that o describes.
func (o *Origin) Event() terms.Event {
	e := terms.Event{Cause: terms.Restored, Time: o.Time, Origin: terms.Origin{Volume: o.Volume, Number: o.Number}, SameName: o.SameName}
	if o.Successor {
		e.Cause = terms.Activated
		e.Generation = o.Generation
		e.Since = o.Since
	}
	return e
}

// Facts returns what the description's other fields say about the volume's names and origin. It does not use d.Terms.
func (d *Description) Facts() terms.Facts {
	f := terms.Facts{Naming: terms.Naming{Change: d.StateVersion.Naming, Name: d.Name, Removed: !d.Removed.IsZero()},
		Created: d.Created, RemovedAt: d.Removed, Written: d.Written}
	if d.Continues != nil {
		f.Origin = []terms.Event{d.Continues.Event()}
	}
	return f
}

// Log returns the events in the history of the volume's names and origins. If a server of 0.4.0 or older wrote the
// description, Log derives them from its other fields.
func (d *Description) Log() []terms.Event {
	if len(d.Terms) > 0 {
		return terms.Merge(d.Terms, d.Facts().Origin)
	}
	return terms.Complete(nil, d.Facts())
}

// IsAfter reports whether any part of v is later than that of other.
func (v StateVersion) IsAfter(other StateVersion) bool {
	order := cmp.Or(v.Epoch.Compare(other.Epoch), cmp.Compare(v.Roster, other.Roster))
	return v.Naming > other.Naming || v.Projects > other.Projects || v.Share > other.Share || v.Templates > other.Templates || order > 0
}
