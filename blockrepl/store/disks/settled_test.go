package disks

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestDeletedImageSettlesNoOtherImageOfItsVolume(t *testing.T) {
	id, earlier, later := record.VolumeID{1}, record.Incarnation{1}, record.Incarnation{2}
	s := &Set{settled: map[ImageKey]bool{}, found: map[string]Found{
		"old":  {Description: Description{Volume: id, Incarnation: earlier}},
		"half": {Description: Description{Volume: id, Incarnation: later, Standing: client.StandingPartial}},
	}}
	s.settleLocked("old")
	s.settleLocked("half")
	if !s.Settled(ImageKey{Volume: id, Owner: earlier}) || s.Settled(ImageKey{Volume: id, Owner: later}) {
		t.Errorf("the settled images are %v", s.settled)
	}
}
