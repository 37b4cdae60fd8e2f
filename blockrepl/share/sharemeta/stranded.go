package sharemeta

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	strandedKind = "share_stranded"
	// strandedMax bounds the shares in an entry, which forgets the oldest idle or inherited one, or else the oldest.
	strandedMax = 8
	// StrandedClientsMax bounds the clients that are named for each share.
	StrandedClientsMax = 5
)

// Stranded is the entry with the shares of a volume that were withdrawn. A client that still has such a share keeps its
// cache, and reconnects to any share with the same identity. Servers of 0.5.0 ignore the entry.
type Stranded struct {
	Volume  record.VolumeID `json:"id"`
	Version uint64          `json:"version"`
	Shares  []StrandedShare `json:"shares,omitempty"` // the oldest first
}

// StrandedShare is a share for which clients may still wait.
type StrandedShare struct {
	Serial  string       `json:"serial"`
	Target  string       `json:"target,omitempty"`
	Clients []netip.Addr `json:"clients,omitempty"` // some of them; none if they were unknown, or if Idle
	// Idle is set if no client was connected or awaited. One that was suspended or cut off earlier may still have the share.
	Idle bool `json:"idle,omitempty"`
	// Replaced is set if the volume has had a share with another identity since, whose clients may have written. It is
	// also set if the share was dormant, because its clients may have written at another site.
	Replaced bool `json:"replaced,omitempty"`
	// Inherited is set if the share was only dormant on this volume. Its clients belong to the volume's original.
	Inherited bool `json:"inherited,omitempty"`
}

func init() {
	directory.Define(directory.Kind[Stranded]{
		Name:      strandedKind,
		Key:       func(s *Stranded) directory.Key { return strandedKey(s.Volume) },
		Check:     (*Stranded).check,
		Large:     true,
		Index:     (*Stranded).indexWords,
		Merge:     func(a, b *Stranded) Stranded { return *directory.Later(cmp.Compare(a.Version, b.Version), a, b) },
		Overtakes: func(stored, sent *Stranded) bool { return directory.CompareEncoded(stored, sent) != 0 },
		Owner:     func(s *Stranded) directory.Key { return directory.VolumeKey(s.Volume) },
		Obsolete:  func(_ *Stranded, owner directory.Entry) bool { return owner.Volume.State == directory.Gone },
	})
}

func strandedKey(id record.VolumeID) directory.Key { return directory.KeyOf(strandedKind, id.String()) }

func (s *Stranded) check() error {
	if s.Volume.IsZero() || s.Version == 0 {
		return errors.New("an entry of stranded clients lacks its volume or its version")
	}
	return nil
}

func (s *Stranded) indexWords() []string {
	if len(s.Shares) == 0 {
		return nil
	}
	return []string{strandedKind}
}

// AllStranded returns the entries that list a share. The caller must not modify their lists.
func AllStranded(t *directory.Metadata) []Stranded { return directory.Find[Stranded](t, strandedKind) }

// ReconnectsTo reports whether the waiting clients would take the share d for theirs. An iSCSI session returns to its
// target even if the serial differs.
func (s StrandedShare) ReconnectsTo(d *ShareDefinition) bool {
	return s.Serial == d.Serial || s.Target != "" && s.Target == d.Target
}

// EditStranded returns the entry that results if edit is applied to a copy of a volume's list, or none if nothing changes.
func EditStranded(t *directory.Metadata, id record.VolumeID, edit func([]StrandedShare) []StrandedShare) []directory.Entry {
	was, _ := directory.Lookup[Stranded](t, strandedKey(id))
	list := edit(slices.Clone(was.Shares))
	if len(list)+len(was.Shares) == 0 || directory.CompareEncoded(list, was.Shares) == 0 {
		return nil
	}
	for len(list) > strandedMax {
		i := max(0, slices.IndexFunc(list[:len(list)-1], func(s StrandedShare) bool { return s.Idle || s.Inherited })) // the newest always stays
		list = slices.Delete(list, i, i+1)
	}
	version := max(was.Version, ballotFloor(t, &Share{Volume: id})) + 1
	return []directory.Entry{directory.EntryOf(Stranded{Volume: id, Version: version, Shares: list})}
}
