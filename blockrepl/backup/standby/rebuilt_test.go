package standby

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestStandbyStoresWhichStatesRestOnARebuiltManifest(t *testing.T) {
	s := writers.Standby{Has: writers.Moment{Volume: record.VolumeID{1}, Seq: 8}}
	for i, step := range []struct {
		source   byte
		manifest *archive.Manifest
		want     bool
	}{
		{1, &archive.Manifest{Rebuilt: 7}, true},
		{1, nil, true},
		{1, &archive.Manifest{}, false},
		{1, &archive.Manifest{Rebuilt: 7, Proof: archive.Proof{Earliest: 8}}, false},
		{1, &archive.Manifest{Rebuilt: 7, Proof: archive.Proof{Earliest: 9}}, true},
		{2, &archive.Manifest{}, true},
	} {
		s.Source.Volume = record.VolumeID{step.source}
		s.Rebuilt = rebuiltAfter(&s, step.manifest)
		if got := new(follower).restsOnRebuiltManifest(&s); got != step.want {
			t.Errorf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}

func TestStandbyRestsOnARebuiltManifestUntilAProof(t *testing.T) {
	var f follower
	for _, c := range []struct {
		rebuilt, proven, has record.Seq
		want                 bool
	}{{7, 0, 7, true}, {7, 0, 9, true}, {7, 9, 8, true}, {0, 0, 7, false}, {7, 9, 9, false}, {7, 9, 20, false}, {7, 3, 7, false}} {
		f.proof.noteManifest(&archive.Manifest{Rebuilt: c.rebuilt, Proof: archive.Proof{Earliest: c.proven}})
		if got := f.restsOnRebuiltManifest(&writers.Standby{Has: writers.Moment{Seq: c.has}}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
