package image

import "testing"

// mapped notes the longest range of data that a disk was asked to map.
type mapped struct {
	disk
	longest int64
}

func (d *mapped) segment(off, end int64) (int64, bool, error) {
	to, hole, err := d.disk.segment(off, end)
	if !hole {
		d.longest = max(d.longest, end-off)
	}
	return to, hole, err
}

// Each piece of a resync, a base or a comparison searched the rest of the file for a hole.
func TestReadOfDataSearchesNoHole(t *testing.T) {
	im, p := sparse(t, 1<<20), make([]byte, 1<<20)
	succeed(t, im.Apply([]Change{write(0, fill(1<<20, 1))}))
	d := &mapped{disk: im.disk}
	im.disk = d
	read, err := im.ReadUnlessHole(p, 0)
	succeed(t, err)
	checked, err := im.IsHole(0, 1<<20)
	if im.disk = d.disk; read || checked || err != nil || d.longest != 1 {
		t.Errorf("hole: %t, %t, %v; %d bytes were mapped", read, checked, err, d.longest)
	}
}
