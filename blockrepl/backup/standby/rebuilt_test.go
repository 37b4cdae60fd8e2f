package standby

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/client"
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

func TestActivationWarnsOfARebuiltManifestUntilAProof(t *testing.T) {
	var f follower
	for _, c := range []struct {
		rebuilt, proven, has record.Seq
		warnings             int
	}{{7, 0, 7, 1}, {7, 0, 9, 1}, {7, 9, 8, 1}, {0, 0, 7, 0}, {7, 9, 9, 0}, {7, 9, 20, 0}, {7, 3, 7, 0}} {
		f.proof.noteManifest(&archive.Manifest{Rebuilt: c.rebuilt, Proof: archive.Proof{Earliest: c.proven}})
		result := activated{Rebuilt: f.restsOnRebuiltManifest(&writers.Standby{Has: writers.Moment{Seq: c.has}})}
		a := activating{q: new(client.ActivateRequest), results: map[record.VolumeID]activated{{}: result}}
		if got := a.report().Warnings; len(got) != c.warnings {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
