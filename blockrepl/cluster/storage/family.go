package storage

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a clone on a server that lacks its source, and a move between disks. Does: finds the local copies of a
// volume's family: the volumes that descend by cloning from the same ancestor. Goes to: staging/fetch.go and
// image/relatives.go, which share blocks with those copies.
//
// Both compare the content before they share a block, so a wrong answer here costs only space.

const (
	// generationsMax bounds how many clone origins familyOf follows to find a volume's oldest ancestor.
	generationsMax = 64
	// relativesMax bounds the related images with which a move between disks compares each block, in order to share it.
	relativesMax = 4
	// sharingKept is how long a measurement of a copy's shared blocks stays cached after its last use.
	sharingKept = 10 * time.Minute
)

// originOf returns the volume of which id is a clone, or zero.
func (s *Storage) originOf(id record.VolumeID) record.VolumeID {
	entry, _ := s.Directory.Metadata().Volume(id)
	for _, e := range entry.Terms {
		if e.Cause == terms.Cloned {
			return e.Origin.Volume
		}
	}
	if v := s.host.ByID(id); v != nil { // the directory lacks the origin of a clone that 0.4.0 made
		return v.Options().Template.Source
	}
	return record.VolumeID{}
}

// familyOf returns the oldest known volume from which id descends, which may be id itself.
func (s *Storage) familyOf(id record.VolumeID) record.VolumeID {
	for range generationsMax {
		origin := s.originOf(id)
		if origin.IsZero() {
			break
		}
		id = origin
	}
	return id
}

// lendsBlocks reports whether v has a complete image whose blocks a related clone could share by reflink.
func lendsBlocks(v *volume.Volume) bool {
	return v.Image != nil && !v.ID().IsZero() && v.State().Consistent && !strings.HasSuffix(v.Name(), client.PartialSuffix)
}

// relativesOf returns the local copies of the volumes that are related to id by cloning, including id's own. The
// closest relatives come first, and among those the ones with the fewest writes.
func (s *Storage) relativesOf(id record.VolumeID) (list []*volume.Volume) {
	family := s.familyOf(id)
	origin := s.originOf(id)
	type rank struct {
		distance int
		applied  record.Seq
	}
	ranks := map[*volume.Volume]rank{}
	for _, v := range s.host.All() {
		if !lendsBlocks(v) || s.familyOf(v.ID()) != family {
			continue
		}
		r := rank{distance: 3, applied: v.Applier.Applied()}
		switch itsOrigin := s.originOf(v.ID()); {
		case v.ID() == id:
			r.distance = 0
		case v.ID() == origin || itsOrigin == id:
			r.distance = 1
		case itsOrigin == origin:
			r.distance = 2
		}
		ranks[v] = r
		list = append(list, v)
	}
	slices.SortStableFunc(list, func(a, b *volume.Volume) int {
		return cmp.Or(cmp.Compare(ranks[a].distance, ranks[b].distance), cmp.Compare(ranks[a].applied, ranks[b].applied))
	})
	return list
}

// sharingRelative returns the local copy most closely related to source by cloning whose blocks a new image at path
// could share, or nil. size and tags are those of the new image.
func (s *Storage) sharingRelative(source record.VolumeID, path string, size int64, tags string) *volume.Volume {
	tried := map[string]bool{} // the disks that cannot share with the new image
	for _, v := range s.relativesOf(source) {
		if !v.InDataDir() && v.ID() != source || v.Image.Size() < size {
			continue
		}
		disk := s.host.Disks.Of(v.Path())
		if !tried[disk] && s.shares(v, path, tags) {
			return v
		}
		tried[disk] = v.InDataDir()
	}
	return nil
}

// sharings caches the fraction of each copy's blocks that was shared with other images when a move first asked. A new
// measurement would mislead: once related clones have moved off a disk, the last one shares nothing there, but will
// share again on their new disk.
type sharings struct {
	mu sync.Mutex // never held while measuring
	of map[record.VolumeID]sharing
}

type sharing struct {
	fraction float64
	usedAt   time.Duration
}

func (s *Storage) sharedFraction(v *volume.Volume) float64 {
	s.sharings.mu.Lock()
	known, ok := s.sharings.of[v.ID()]
	s.sharings.mu.Unlock()
	if !ok {
		known.fraction = v.Image.Shared(record.Extent{Hi: v.Image.Size()})
	}
	known.usedAt = s.host.Monotonic()
	s.sharings.mu.Lock()
	defer s.sharings.mu.Unlock()
	s.sharings.of[v.ID()] = known
	return known.fraction
}

func (s *Storage) forgetSharings() {
	s.sharings.mu.Lock()
	defer s.sharings.mu.Unlock()
	maps.DeleteFunc(s.sharings.of, func(_ record.VolumeID, m sharing) bool { return s.host.Monotonic()-m.usedAt > sharingKept })
}

// Families describes those of the given copies that are related by cloning to another copy on this server. It returns
// none unless some disk supports reflinks.
func (s *Storage) Families(ids []record.VolumeID) map[record.VolumeID]relocate.Family {
	s.forgetSharings()
	members := map[record.VolumeID][]*volume.Volume{}
	for _, v := range s.host.All() {
		if lendsBlocks(v) && v.InDataDir() {
			family := s.familyOf(v.ID())
			members[family] = append(members[family], v)
		}
	}
	reflinking := sync.OnceValue(s.host.Disks.Reflinking)
	homes := map[record.VolumeID][]string{}
	found := map[record.VolumeID]relocate.Family{}
	for _, id := range ids {
		v := s.host.ByID(id)
		family := s.familyOf(id)
		if v == nil || v.Image == nil || len(members[family]) < 2 || len(reflinking()) == 0 {
			continue
		}
		if homes[family] == nil {
			homes[family] = s.disksOf(members[family])
		}
		found[id] = relocate.Family{ID: family, Shared: s.sharedFraction(v), On: homes[family], Reflinking: reflinking()}
	}
	return found
}

func (s *Storage) disksOf(copies []*volume.Volume) (disks []string) {
	for _, v := range copies {
		disks = append(disks, s.host.Disks.Of(v.Path()))
	}
	slices.Sort(disks)
	return slices.Compact(disks)
}
