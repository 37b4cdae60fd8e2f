package archive

import (
	"bytes"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestTwinIsNoticedWhateverItsClockSays(t *testing.T) {
	for _, ahead := range []time.Duration{0, 7 * time.Hour, 12 * time.Hour, -13 * time.Hour, 1000 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			s := storetest.NewMemoryStore()
			original, twin := NewHeartbeatWriter(s, nil, record.Incarnation{1}), NewHeartbeatWriter(s, nil, record.Incarnation{1})
			// run wants every writer to report a twin, or none to, once grace has passed.
			run := func(grace time.Duration, writers ...*HeartbeatWriter) {
				for began := time.Now(); time.Since(began) < 25*time.Hour; {
					for i, w := range writers {
						if lives, _ := w.CheckTwin(t.Context()); lives != (len(writers) > 1) && time.Since(began) >= grace {
							t.Fatalf("%v ahead, after %v: writer %d of %d says %t", ahead, time.Since(began), i, len(writers), lives)
						}
						if err := w.Put(t.Context(), time.Now().Add(time.Duration(i)*ahead), []HeartbeatEntry{{Number: 5}}); err != nil {
							t.Fatal(err)
						}
						time.Sleep(HeartbeatEvery / time.Duration(len(writers)))
					}
				}
			}
			run(0, original)
			twin.run, twin.count = original.run, original.count
			run(otherPeriodsEvery+twinGoneAfter, original, twin)
			run(twinGoneAfter+HeartbeatEvery, original)
		})
	}
}

func TestReportOfALackedRecordOutlastsItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h, entry := storetest.NewMemoryStore(), NewHeartbeats(), HeartbeatEntry{Lacks: 7}
		if stored, _ := json.Marshal(entry); !bytes.Contains(stored, []byte(`"lacks":"7"`)) {
			t.Errorf("the entry is stored as %s", stored)
		}
		if err := NewHeartbeatWriter(s, nil, record.Incarnation{1}).Put(t.Context(), time.Now(), []HeartbeatEntry{entry}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(72 * time.Hour)
		err := h.Poll(t.Context(), s, nil, 0)
		if got := h.Of(entry.Volume).Lacks; err != nil || len(got) != 1 || got[0] != 7 {
			t.Errorf("got %v, %v", got, err)
		}
	})
}
