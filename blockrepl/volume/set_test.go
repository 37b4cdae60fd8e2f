package volume

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

func TestOnlyClientsOfOtherVolumesThrottleAClone(t *testing.T) {
	s := &Host{Config: Config{Clock: func() replica.Time { return 1 }}}
	clone, other := &Volume{host: s}, &Volume{host: s}
	s.set.Store(&volumeSet{list: []*Volume{clone, other}})
	clone.activity.lastWriteAt.Store(1)
	for _, c := range []struct {
		busyAt int64
		name   string
		want   bool
	}{{0, "vol0", false}, {1, "vol0", true}, {1, "vol1" + client.PartialSuffix, false}} {
		other.names.Store(&names{now: c.name})
		other.activity.lastWriteAt.Store(c.busyAt)
		if got := s.BusyBeside(clone); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
