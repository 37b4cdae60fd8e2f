package volume

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures one volume. Size, the servers, OnDegraded, Shared and Keep apply only at creation;
// afterwards the volume's own state holds them.
type Options struct {
	Name       string
	Size       int64             // bytes, a multiple of 512
	Servers    []record.ServerID // a full copy each; the first creates the volume
	Witnesses  []record.ServerID // vote and hold no data
	Async      []record.ServerID // non-voting copies that writes do not wait for
	OnDegraded roster.OnDegraded // 0: the policy follows the members
	Keep       int64             // bytes; 0: DefaultKeep
	Shared     bool
	// History is how far back every point in time of a new volume stays readable. SetHistory overrides it.
	History time.Duration
	Image   string // a device or file; "": DataDir/images/NAME.img
	// UUID is set for a volume that a command has created. If it is zero, one is generated at creation. CreateVolume
	// replaces a given UUID unless it is marked as wire.Prefilled.
	UUID        record.VolumeID
	FromSection bool // a [[volume]] section created the volume, although UUID is set
	// Former lists the volume's earlier names, oldest first. Also lists those under which clients can still attach.
	Former, Also []string

	// Copies is the number of servers that CreateVolume chooses if Servers is empty; 0: the default.
	Copies    int
	Placement roster.Placement
	// Near makes Servers and Witnesses only a preference. CreateVolume replaces the servers that are unfit or, with
	// healing on, fuller than others. It also chooses which server comes first.
	Near bool
	// NoMajority creates the volume although no majority of the cluster answers.
	NoMajority bool
	// Absent lists the members that the volume is created without. CreateVolume adds those that do not answer.
	Absent   []roster.Server
	Template datadir.Template
	Warning  string // a warning for the operator that the volume overcommits disk space; set by CreateVolume
	// Follow says whether the master follows the writing client, and overrides the value in Template.Settings. If it is
	// "", a volume that the cluster places follows its writer.
	Follow roster.Follow
	Staged bool // the image was made from a staging image since the server started
	Born   bool // the catalog says that the creation has committed
	// MarksLost is set if the catalog's entry is older than the marks file, so that a missing mark proves nothing.
	MarksLost bool
}

// NoHealing as Options.Placement.HealAfter turns healing off, where zero selects the default.
const NoHealing time.Duration = -1

// WithDefaults returns the options with zero fields replaced by their defaults. The policy gets its default only once
// the servers are known.
func (v *Options) WithDefaults(dataDir string) Options {
	o := *v
	if o.OnDegraded == 0 && len(o.Servers) > 0 {
		byDefault := roster.Options{Settings: o.Template.Settings}.WithDefaultPolicy(len(o.Servers) + len(o.Witnesses))
		o.OnDegraded = byDefault.OnDegraded
		o.Template.Settings = byDefault.Settings
	}
	o.Keep = cmp.Or(o.Keep, DefaultKeep)
	o.Placement.HealAfter = max(0, o.Placement.HealAfter)
	o.Image = cmp.Or(o.Image, datadir.ImageFile(dataDir, o.Name))
	return o
}

// SetServers parses the servers that a request names for a new volume.
func (v *Options) SetServers(servers, witnesses, async []string) error {
	if len(servers) == 0 && len(witnesses)+len(async) > 0 {
		return fmt.Errorf("%w: beside a witness or an asynchronous copy, name the servers of the volume", relay.ErrBadRequest)
	}
	for _, part := range []struct {
		to   *[]record.ServerID
		from []string
	}{{&v.Servers, servers}, {&v.Witnesses, witnesses}, {&v.Async, async}} {
		for _, text := range part.from {
			id, err := record.ParseServerID(text)
			if err != nil {
				return fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
			}
			*part.to = append(*part.to, id)
		}
	}
	return nil
}

// TakeMembers adds the members of r to Servers, Witnesses and Async, the master first. It leaves out the target of a
// move, which is an extra member only while the move lasts.
func (v *Options) TakeMembers(r *roster.Roster) {
	for _, m := range r.Members {
		switch {
		case m.ID == r.Move.To:
		case m.Role == roster.Witness:
			v.Witnesses = append(v.Witnesses, m.ID)
		case m.Role == roster.Async:
			v.Async = append(v.Async, m.ID)
		case m.ID == r.Master():
			v.Servers = slices.Insert(v.Servers, 0, m.ID)
		default:
			v.Servers = append(v.Servers, m.ID)
		}
	}
}

// CheckSize validates a volume size in bytes.
func CheckSize(size int64) error {
	if size <= 0 || size%512 != 0 || size > record.MaxSize {
		return fmt.Errorf("size %d: must be a multiple of 512 bytes, at least 512 and at most %d", size, int64(record.MaxSize))
	}
	return nil
}

// ErrName describes a valid volume name.
var ErrName = errors.New("a name has 1 to 64 of the characters a-z, A-Z, 0-9, ., _ and -, and begins with a letter or digit")

// ErrLoneWitness refuses a witness that could never break a tie.
var ErrLoneWitness = errors.New("a witness needs two servers or more beside it")

// CheckNew is Check for a volume that is to be created. An existing one may have lost or gained copies since.
func (v *Options) CheckNew(known map[record.ServerID]bool) error {
	err := v.Check(known)
	if err == nil && len(v.Witnesses) > 0 && len(v.Servers) < 2 {
		return fmt.Errorf("witnesses: %w", ErrLoneWitness)
	}
	return err
}

// Check validates the options. known are the servers that they may name.
func (v *Options) Check(known map[record.ServerID]bool) error {
	if !client.ValidName(v.Name) {
		return ErrName
	}
	if err := CheckSize(v.Size); err != nil {
		return err
	}
	if v.Keep < 0 {
		return fmt.Errorf("keep %d: must not be negative", v.Keep)
	}
	if len(v.Servers) == 0 {
		return errors.New("servers: is empty")
	}
	all := v.All()
	if len(all) > replica.MembersMax {
		return fmt.Errorf("%d servers, at most %d can take part in a volume", len(all), replica.MembersMax)
	}
	for i, id := range all {
		if !known[id] {
			return fmt.Errorf("no server is called %s: this one knows %s", id, roster.Listed(slices.Collect(maps.Keys(known))))
		}
		if slices.Contains(all[:i], id) {
			return fmt.Errorf("server %s: is listed twice", id)
		}
	}
	return nil
}

// Named returns the volume's name, size and servers, for comparison with the volumes in the data directory.
func (v *Options) Named() datadir.Volume {
	return datadir.Volume{Name: v.Name, Size: v.Size, Servers: v.All()}
}

// All returns the servers of every role.
func (v *Options) All() []record.ServerID {
	return slices.Concat(v.Servers, v.Witnesses, v.Async)
}

// members returns the initial roster's members.
func (v *Options) members() []roster.Member {
	list := slices.Concat(roster.Members(roster.Copy, v.Servers...), roster.Members(roster.Witness, v.Witnesses...), roster.Members(roster.Async, v.Async...))
	slices.SortFunc(list, func(a, b roster.Member) int { return a.ID.Compare(b.ID) })
	return list
}

// Tag identifies the volume in peer messages. A volume created by command uses its uuid, so it cannot be
// confused with the remains of an earlier one of the same name.
func (v *Options) Tag() uint64 {
	if v.UUID.IsZero() || v.FromSection {
		return wire.Tag(namesOf(v).first)
	}
	return wire.Tag(v.UUID.String())
}

// firstLog returns the id of the journal's log in which this server stores its promises to peers while the volume is
// not created yet.
func (v *Options) firstLog() record.VolumeID {
	if v.UUID.IsZero() {
		return datadir.NameID(v.Name)
	}
	return v.UUID
}

// NewID returns a random id for a volume or an incarnation. The id is not zero, and not marked as wire.Prefilled.
func NewID(rand func() uint64) (id record.VolumeID) {
	binary.LittleEndian.PutUint64(id[:], rand())
	binary.LittleEndian.PutUint64(id[8:], rand()|1)
	if wire.Prefilled(id) {
		id[15]++
	}
	return id
}

// EntryOf converts volume options to a catalog entry.
func (h *Host) EntryOf(o *Options) datadir.Entry {
	e := datadir.Entry{
		Name: o.Name, UUID: o.UUID, Size: o.Size, Servers: o.Servers, Witnesses: o.Witnesses, Async: o.Async,
		OnDegraded: o.OnDegraded.String(), Keep: o.Keep, Shared: o.Shared, FromSection: o.FromSection,
		Former: o.Former, Also: o.Also,
	}
	if o.Image != datadir.ImageFile(h.DataDir, o.Name) { // the default path moves with the data directory
		e.Image = o.Image
	}
	return e
}

// OptionsOf is the inverse of EntryOf.
func (h *Host) OptionsOf(e *datadir.Entry) (Options, error) {
	policy, err := roster.ParseOnDegraded(e.OnDegraded)
	return Options{
		Name: e.Name, UUID: e.UUID, Size: e.Size, Servers: e.Servers, Witnesses: e.Witnesses, Async: e.Async,
		OnDegraded: policy, Keep: e.Keep, Shared: e.Shared, Image: e.Path(h.DataDir), FromSection: e.FromSection,
		Former: e.Former, Also: e.Also, Placement: e.Placement, Absent: e.Absent, Template: e.Template,
		Born: e.State == datadir.EntryLiving,
	}, err
}

// names holds a volume's current and earlier names. It is immutable.
type names struct {
	now, first   string
	former, also []string // the earlier names, oldest first, and those of them under which clients can still attach
}

func namesOf(o *Options) *names {
	n := &names{now: o.Name, first: o.Name, former: o.Former, also: o.Also}
	if len(o.Former) > 0 {
		n.first = o.Former[0]
	}
	return n
}

// Name is the volume's name.
func (v *Volume) Name() string { return v.names.Load().now }

// Options returns the options that the volume was opened with, but with its current names.
func (v *Volume) Options() *Options {
	o, n := v.opt, v.names.Load()
	o.Name = n.now
	o.Former = n.former
	o.Also = n.also
	return &o
}
