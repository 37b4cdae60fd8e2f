package tenancy

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
)

// Comes from: the [[volume]] sections that list their servers, and so create their volume without a command. Does:
// reserves room in the project's quota while such a volume awaits its creation. Goes to: package membership, which
// holds the creation back until then.
//
// The volume has no id yet. So the reservation has one that is derived from the name, and is the same on all servers.

// reserveEvery is the interval at which a reservation is renewed, well before it lapses.
const reserveEvery = directory.ClaimKept / 4

// Withholds reports whether the section of that name must not create its volume now, because its project has a quota in
// which no room is reserved for the volume. It does not block.
func (s *Service) Withholds(name string) bool {
	s.mu.Lock()
	reserved := s.reserved[name]
	s.mu.Unlock()
	if reserved || !needsReservation(s.dir.Metadata(), name) {
		return false
	}
	s.sectionJob.Wake()
	return true
}

func needsReservation(t *directory.Metadata, name string) bool {
	p, _ := t.ProjectOfName(name)
	_, had := t.Former(name)
	return quota.Restricts(p, client.ProjectUse{SizeBytes: 1, Volumes: 1}) && !had && len(t.Holders(name)) == 0
}

// reserveSections is the job that makes and renews the reservations.
func (s *Service) reserveSections(ctx context.Context) (failure error) {
	reserved := map[string]bool{}
	for _, v := range s.host.Uncreated() {
		name := v.Name()
		if !needsReservation(s.dir.Metadata(), name) {
			continue
		}
		s.sectionJob.Pause(reserveEvery)
		size := max(v.Options().Size, v.State().Size)
		// The size is part of the id, because an entry's size never shrinks, and the operator may correct the section.
		d := directory.Volume{ID: datadir.NameID(fmt.Sprint(name, " ", size)), Naming: directory.Naming{Name: name, State: directory.New}, Size: size, SectionName: name}
		if _, err := s.ledger.Reserve(ctx, false, d); err != nil {
			failure = cmp.Or(failure, fmt.Errorf("volume %s: %w", name, err))
			continue
		}
		reserved[name] = true
	}
	s.mu.Lock()
	changed := !maps.Equal(reserved, s.reserved)
	s.reserved = reserved
	s.mu.Unlock()
	if changed {
		s.sectionsChanged()
	}
	return failure
}
