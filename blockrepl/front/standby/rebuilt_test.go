package standby

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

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
