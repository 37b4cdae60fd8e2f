package archive

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestOnlyALiveHeartbeatOfAnotherBootRaisesDoubt(t *testing.T) {
	for _, c := range []struct {
		stored string
		ended  int64
		waits  bool
	}{
		{`{"version":1,"run":"7","count":1,"boot":"other"}`, 0, true},
		{`{"version":1,"run":"7","count":1,"boot":"other"}`, 1, false},
		{`{"version":1,"run":"7","count":1,"boot":"own"}`, 0, false},
		{`{"version":1,"run":"7","count":1}`, 0, false}, // release 0.5.0
	} {
		b := &beat{entries: map[record.VolumeID]HeartbeatEntry{{1}: {Ended: c.ended}}}
		if err := json.Unmarshal([]byte(c.stored), &b.heartbeat); err != nil {
			t.Fatal(err)
		}
		if got := (BootWatch{}).after(map[string]*beat{"a": b}, "own", time.Now()); got.Waits() != c.waits || got.Heard {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
