package sharemeta

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Share is the entry of a volume's share.
//
// The entry is a setting (rule N14). A creation stores its definition twice under one ballot: first
// as pending, and for good once no other share has shown the same address, port, serial or target (rule N11).
type Share struct {
	Volume     record.VolumeID  `json:"volume"`
	Promised   directory.Ballot `json:"promised,omitzero"` // the higher one wins a merge
	Version    directory.Ballot `json:"version,omitzero"`
	Pending    bool             `json:"pending,omitempty"`
	Definition *ShareDefinition `json:"definition,omitempty"` // nil if the volume has no share
	Dormant    DormantShare     `json:"dormant,omitzero"`     // merges by itself
}

// ShareDefinition is what the cluster keeps about a share.
type ShareDefinition struct {
	client.ShareSpec
	Serial  string             `json:"serial"`
	Target  string             `json:"target,omitempty"`
	Secret  client.ShareSecret `json:"secret,omitzero"`
	Created time.Time          `json:"created,omitzero"`
	// Removal is Volume.Removal at the share's creation. So a share ends with its volume, and an undeleted volume does not
	// claim an address that another share may have by then.
	Removal uint64 `json:"removal,omitempty"`
	// SharedVolume says that the volume has the option shared; see election.CommonClientName.
	SharedVolume bool `json:"shared_volume,omitempty"`
	// Stopped keeps the gateways off the volume. The share keeps its address and its state. The kind encodes this field.
	Stopped bool `json:"-"`
}

// DormantShare is the share that a restored volume or a standby had where it came from, or that a superseded volume had.
// It only informs the operator: nobody serves it, it holds no address, and it has no secret.
type DormantShare struct {
	Version uint64        `json:"version"`
	Share   *client.Share `json:"share,omitempty"`
}

// ServableShare is a share together with what its volume's entry says.
type ServableShare struct {
	client.Share
	ID           record.VolumeID
	Secret       client.ShareSecret
	SizeBytes    int64
	SharedVolume bool
	Version      uint64 // grows with each change of the share
}

// These are the words by which Find finds a share, besides those of ShareDefinition.exclusive.
const (
	definedShares = "defined"
	dormantShares = "dormant"
)

func init() {
	directory.Define(directory.Kind[Share]{
		Name:      "share",
		Key:       func(s *Share) directory.Key { return ShareKey(s.Volume) },
		Check:     (*Share).check,
		Large:     true,
		Index:     (*Share).indexWords,
		Owner:     func(s *Share) directory.Key { return directory.VolumeKey(s.Volume) },
		Obsolete:  func(_ *Share, owner directory.Entry) bool { return owner.Volume.State == directory.Gone },
		Merge:     (*Share).merge,
		Overtakes: func(stored, sent *Share) bool { return stored.Promised.Compare(sent.Promised) > 0 },
		Ballots: &directory.Ballots[Share]{
			Floor: ballotFloor,
			Stamp: func(s *Share, b directory.Ballot) {
				s.Promised = b
				s.Version = b
			},
			Version:  func(s *Share) uint64 { return s.Version.Number },
			Promise:  func(s *Share, b directory.Ballot) Share { return Share{Volume: s.Volume, Promised: b} },
			Promised: func(s *Share) directory.Ballot { return s.Promised },
		},
	})
}

// ballotFloor gives each life of a volume its own range of ballots. A volume that is Gone can still be undeleted from a
// member that has kept its data. Its next share must then outrank the deleted entry, which an absent server may have.
func ballotFloor(t *directory.Metadata, s *Share) uint64 {
	v, _ := t.Volume(s.Volume)
	return v.Removal << 32
}

// ShareKey returns the key of the entry of a volume's share.
func ShareKey(id record.VolumeID) directory.Key { return directory.Key("share " + id.String()) }

// Entry returns s as an entry of the directory.
func (s Share) Entry() directory.Entry { return directory.EntryOf(s) }

func (s *Share) merge(o *Share) Share {
	merged := *s
	if cmp.Or(s.Version.Compare(o.Version), order.Flags(o.Pending, s.Pending), directory.CompareEncoded(s.Definition, o.Definition)) < 0 {
		merged = *o
	}
	merged.Promised = slices.MaxFunc([]directory.Ballot{s.Promised, o.Promised}, directory.Ballot.Compare)
	merged.Dormant = directory.Later(cmp.Compare(s.Dormant.Version, o.Dormant.Version), s.Dormant, o.Dormant)
	return merged
}

// check leaves the definition's fields to package sharespec, so that a later release may allow more.
func (s *Share) check() error {
	if s.Volume.IsZero() || s.Definition != nil && (s.Version.Number == 0 || s.Definition.Serial == "") {
		return errors.New("a share's entry lacks its volume, version or serial")
	}
	return nil
}

func (s *Share) indexWords() (keys []string) {
	if s.Definition != nil {
		keys = append(s.Definition.exclusive(), definedShares)
	}
	if s.Dormant.Share != nil {
		keys = append(keys, dormantShares)
	}
	return keys
}

// exclusive returns what no other share may have too, in words for the operator.
func (d *ShareDefinition) exclusive() []string {
	list := []string{"port " + strconv.Itoa(d.Port), "serial " + d.Serial}
	if d.Address.IsValid() {
		list[0] = "address " + d.Address.Addr().String()
	}
	if d.Target != "" {
		list = append(list, "target "+strings.ToLower(d.Target))
	}
	return list
}

// Of returns the share that the definition describes, without its secret.
func (d *ShareDefinition) Of(v *directory.Volume) client.Share {
	return client.Share{Volume: v.Name, VolumeID: v.ID.String(), ShareSpec: d.ShareSpec, Serial: d.Serial, Target: d.Target,
		Authenticated: d.Secret != client.ShareSecret{}}
}

// EntryIn returns the entry of a volume's share. Its Definition is nil unless the volume lives and has a share,
// which may be pending. The caller must not modify the definition.
func EntryIn(t *directory.Metadata, id record.VolumeID) Share {
	s, ok := directory.Lookup[Share](t, ShareKey(id))
	if !ok {
		return Share{Volume: id}
	}
	if v, _ := t.Volume(id); s.Definition != nil && (v.State != directory.Living || v.Removal != s.Definition.Removal) {
		s.Definition = nil
	}
	return s
}

// VersionIn returns the version of a volume's share, for comparing it with a version that was seen earlier. The result is
// not below one that was seen before the volume's last removal, although that entry may have been deleted.
func VersionIn(t *directory.Metadata, id record.VolumeID, seen uint64) uint64 {
	s := EntryIn(t, id)
	return max(s.Version.Number, min(seen, ballotFloor(t, &s)))
}

// ShareRival is another volume's share that has the same address, port, serial or target.
type ShareRival struct {
	Share
	What string // such as "address 10.0.0.200"
}

// Rivals returns the shares of other volumes than id that conflict with a definition. They may be pending.
func Rivals(t *directory.Metadata, id record.VolumeID, d *ShareDefinition) (rivals []ShareRival) {
	for _, what := range d.exclusive() {
		for _, other := range directory.Find[Share](t, what) {
			if other.Volume == id {
				continue
			}
			if s := EntryIn(t, other.Volume); s.Definition != nil {
				rivals = append(rivals, ShareRival{s, what})
			}
		}
	}
	return rivals
}

// KeyRivals returns the names of the other volumes whose NVMe shares admit a client of d with another key, or with none.
// Linux keeps one key for each client, so one gateway cannot serve d together with such a share.
func KeyRivals(t *directory.Metadata, id record.VolumeID, d *ShareDefinition) (names []string) {
	if d.Kind != client.ShareNVMe {
		return nil
	}
	isAdmitted := func(initiator string) bool { return slices.Contains(d.Initiators, initiator) }
	for _, s := range Entries(t) {
		other := s.Definition
		if s.Volume != id && other.Kind == d.Kind && other.Secret != d.Secret && slices.ContainsFunc(other.Initiators, isAdmitted) {
			v, _ := t.Volume(s.Volume)
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return names
}

// WWNDigits is how many of a serial's first digits Linux puts into the WWN of an iSCSI disk. NVMe's NGUID has them all.
const WWNDigits = 25

// WWNClashes returns the initiators of d that another volume's iSCSI share with the same WWN admits too. They would take
// the two disks for one. Such shares stay servable, because release 0.5.0 has created them.
func WWNClashes(t *directory.Metadata, id record.VolumeID, d *ShareDefinition) (initiators []string) {
	if d.Kind != client.ShareISCSI {
		return nil
	}
	wwn := d.Serial[:min(len(d.Serial), WWNDigits)]
	for _, s := range Entries(t) {
		if other := s.Definition; s.Volume != id && other.Kind == d.Kind && strings.HasPrefix(other.Serial, wwn) {
			initiators = append(initiators, other.Initiators...)
		}
	}
	return slices.DeleteFunc(initiators, func(name string) bool { return !slices.Contains(d.Initiators, name) })
}

// WhyUnservable says why no gateway may serve a share, or returns "". s must have a definition. Of the shares that
// conflict because commands were forced without a majority, only the oldest may be served (rule N11).
func WhyUnservable(t *directory.Metadata, s *Share) string {
	if s.Pending {
		return "its creation has not finished; repeat `blockrepl share create`, or remove the share"
	}
	if s.Definition.Stopped {
		return "it is stopped"
	}
	for _, rival := range Rivals(t, s.Volume, s.Definition) {
		age := cmp.Or(rival.Definition.Created.Compare(s.Definition.Created), slices.Compare(rival.Volume[:], s.Volume[:]))
		if !rival.Pending && age < 0 {
			return fmt.Sprintf("an older share has %s too, because a command was forced without a majority; remove one of the two shares", rival.What)
		}
	}
	return ""
}

// IsSuperseded reports whether the share must become dormant, because its address now belongs to the cluster that has taken
// over the volume. A share with a port stays, because only its own cluster's nodes reach it.
func (s Share) IsSuperseded(volume *writers.Standby) bool {
	return s.Definition != nil && s.Definition.Address.IsValid() && volume != nil && (volume.Successor != nil || volume.IsStandby())
}

// Entries returns the entries of the volumes that have a share, servable or not, sorted by the volume's id.
func Entries(t *directory.Metadata) (list []Share) {
	for _, found := range directory.Find[Share](t, definedShares) {
		if s := EntryIn(t, found.Volume); s.Definition != nil {
			list = append(list, s)
		}
	}
	return list
}

// ServableIn returns the share of a volume, if gateways may serve it.
func ServableIn(t *directory.Metadata, id record.VolumeID) (ServableShare, bool) {
	s := EntryIn(t, id)
	if s.Definition == nil || WhyUnservable(t, &s) != "" {
		return ServableShare{}, false
	}
	v, _ := t.Volume(id)
	return ServableShare{Share: s.Definition.Of(&v), ID: id, Secret: s.Definition.Secret, SizeBytes: v.Size, SharedVolume: s.Definition.SharedVolume,
		Version: s.Version.Number}, true
}

// AllServable returns the shares that gateways may serve, sorted by name.
func AllServable(t *directory.Metadata) (list []ServableShare) {
	for _, found := range directory.Find[Share](t, definedShares) {
		if s, ok := ServableIn(t, found.Volume); ok {
			list = append(list, s)
		}
	}
	slices.SortStableFunc(list, func(a, b ServableShare) int { return cmp.Compare(a.Volume, b.Volume) })
	return list
}

// DormantIn returns the dormant share of a living volume that has no share, or nil.
func DormantIn(t *directory.Metadata, id record.VolumeID) *client.Share {
	s := EntryIn(t, id)
	v, _ := t.Volume(id)
	if s.Dormant.Share == nil || s.Definition != nil || v.State != directory.Living {
		return nil
	}
	dormant := *s.Dormant.Share
	sharespec.Unseal(&dormant.ShareSpec, false)
	dormant.Volume = v.Name
	dormant.VolumeID = id.String()
	return &dormant
}

// AllDormant returns the result of DormantIn for all volumes, sorted by name.
func AllDormant(t *directory.Metadata) (list []client.Share) {
	for _, found := range directory.Find[Share](t, dormantShares) {
		if s := DormantIn(t, found.Volume); s != nil {
			list = append(list, *s)
		}
	}
	slices.SortStableFunc(list, func(a, b client.Share) int { return cmp.Compare(a.Volume, b.Volume) })
	return list
}
