package inventory

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestDamageOfAListedVolumeIsKeptApart(t *testing.T) {
	c := Catalog{Unreadable: map[record.VolumeID]error{}}
	if err := errors.Join(c.add(record.VolumeID{1}, &Entry{Damage: objstore.ErrCold}, nil), c.add(record.VolumeID{2}, nil, objstore.ErrCorrupt)); err != nil {
		t.Fatal(err)
	}
	if got := c.FirstDamage; !errors.Is(got, objstore.ErrCold) || errors.Is(got, objstore.ErrCorrupt) {
		t.Errorf("got %v, want only the first error", got)
	}
	if got := c.DamageWithoutEntry; !errors.Is(got, objstore.ErrCorrupt) || errors.Is(got, objstore.ErrCold) {
		t.Errorf("got %v, want only the error of the volume without an entry", got)
	}
}
