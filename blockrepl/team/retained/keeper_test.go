package retained

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestHungStoreKeepsItsFiguresAndLetsNoStopLapse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := new(volume.Volume)
		k := &Keeper{living: map[*volume.Volume]livingPart{v: {Use: snapshot.Use{Named: 7}}}}
		hung := make(chan snapshot.Use)
		defer close(hung)
		began := time.Now()
		for range 100 {
			if got := k.measurePart(v, "ci", "hung", func() snapshot.Use { return <-hung }); !got.stale || got.Named != 7 {
				t.Fatalf("the hung store gives %+v", got)
			}
		}
		got := k.measurePart(v, "ci", "sound", func() snapshot.Use { return snapshot.Use{Named: 8} })
		if took := time.Since(began); got.stale || got.Named != 8 || took+every >= stopKept {
			t.Errorf("the sound store gives %+v after %v", got, took)
		}
	})
}
