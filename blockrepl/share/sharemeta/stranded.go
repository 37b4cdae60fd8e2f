package sharemeta

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	strandedKind = "share_stranded"
	// strandedMax bounds the shares in an entry. It first forgets those whose target a user did not choose.
	strandedMax = 64
)

// Stranded is the entry with the shares of a volume that were withdrawn. A client that still has such a share keeps its
// cache, and reconnects to any share with the same identity.
type Stranded struct {
	Volume  record.VolumeID `json:"id"`
	Version uint64          `json:"version"`
	Shares  []StrandedShare `json:"shares,omitempty"` // the oldest first
}

// StrandedShare is a share for which clients may still wait. The fields after Target have no effect. They stay
// because stored entries have them, and all servers must encode an entry alike.
type StrandedShare struct {
	Serial    string       `json:"serial"`
	Target    string       `json:"target,omitempty"`
	Clients   []netip.Addr `json:"clients,omitempty"`
	Idle      bool         `json:"idle,omitempty"`
	Replaced  bool         `json:"replaced,omitempty"`
	Inherited bool         `json:"inherited,omitempty"`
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

// WasTarget reports whether a dormant or withdrawn share of any volume has the target. An iSCSI session returns to its
// target even if the serial differs.
func WasTarget(t *directory.Metadata, target string) bool {
	lists := func(s Stranded) bool {
		return slices.ContainsFunc(s.Shares, func(share StrandedShare) bool { return share.Target == target })
	}
	return target != "" && (slices.ContainsFunc(directory.Find[Stranded](t, strandedKind), lists) ||
		slices.ContainsFunc(AllDormant(t), func(s client.Share) bool { return s.Target == target }))
}

// AddStranded returns the entry that adds a share to its volume's list. It returns none for a zero share, and for the share
// of a Kubernetes claim, because the CSI driver never uses a serial again.
func AddStranded(t *directory.Metadata, id record.VolumeID, share *client.Share) []directory.Entry {
	if share.Serial == "" || sharespec.IsForNodes(share) {
		return nil
	}
	was, _ := directory.Lookup[Stranded](t, strandedKey(id))
	list := slices.DeleteFunc(slices.Clone(was.Shares), func(s StrandedShare) bool { return s.Serial == share.Serial && s.Target == share.Target })
	if len(list) >= strandedMax {
		i := max(0, slices.IndexFunc(list, func(s StrandedShare) bool { return s.Target == "" || sharespec.IsGeneratedTarget(s.Target) }))
		list = slices.Delete(list, i, i+1)
	}
	list = append(list, StrandedShare{Serial: share.Serial, Target: share.Target})
	version := max(was.Version, ballotFloor(t, &Share{Volume: id})) + 1
	return []directory.Entry{directory.EntryOf(Stranded{Volume: id, Version: version, Shares: list})}
}
