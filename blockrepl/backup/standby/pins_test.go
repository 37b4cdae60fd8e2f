package standby_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestStandbyPinsOnlyWhileItCatchesUp(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		w.a.create("db", 8<<20)
		w.a.put("db", 1, 0)
		w.a.awaitArchived("db")
		source := &archive.Archive{Store: w.bucket.At(w.a.index), Volume: w.a.volume("db").UUID()}
		isPinned := func() bool {
			pins, err := objstore.ListObjects(w.t.Context(), source.Store, source.Dir(objstore.PinsDir))
			w.a.must(nil, err)
			readers, _ := archive.SplitReaderPins(pins, time.Now())
			return len(readers) > 0
		}
		w.b.faults(archivetest.Faults{Slow: time.Second})
		w.b.follow(client.FollowRequest{})
		w.await("the standby's pin", isPinned)
		w.b.awaitFollowed(w.a, "db")
		w.await("the end of the pin", func() bool { return !isPinned() })
	})
}
