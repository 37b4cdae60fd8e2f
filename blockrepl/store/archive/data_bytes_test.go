package archive

import "testing"

// A source of 0.4.0 stores a whole chunk for each scattered block.
func TestChunksOfVersion1CountWithTheirStoredSize(t *testing.T) {
	a := &Archive{Store: loadFixture(t, "testdata/v1.txt"), Volume: volumeID}
	p, err := a.PlanNewest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := p.BaseBytes(t.Context()); err != nil || got <= 0 || got > 4096 {
		t.Errorf("a base of %d bytes counts as %d: %v", p.Base.Size, got, err)
	}
}
