package trust

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Each round lists how far the clocks of a and its linked peers are ahead, in hours.
func TestClusterTimeFollowsTheMajority(t *testing.T) {
	for name, c := range map[string]struct {
		rounds [][]int
		want   int // how far a's time is ahead
		named  string
	}{
		"all agree":                     {[][]int{{0, 0, 0}}, 0, "map[]"},
		"this one is ahead":             {[][]int{{960, 0, 0}}, 0, "map[a:40 days ahead of the other servers]"},
		"a peer is behind":              {[][]int{{0, -2, 0}}, 0, "map[b:2h0m0s behind the other servers]"},
		"two disagree from the start":   {[][]int{{0, 2}}, 0, "map[b:2h0m0s ahead of that of server a]"},
		"of two, this one jumps":        {[][]int{{0, 0}, {-2, 0}}, 0, "map[b:2h0m0s ahead of that of server a]"},
		"of two, the peer jumps":        {[][]int{{0, 0}, {0, 2}}, 0, "map[b:2h0m0s ahead of that of server a]"},
		"the wrong one loses its links": {[][]int{{2, 0, 0}, {2}}, 0, "map[]"},
		"alone, this one is set":        {[][]int{{0, 0, 0}, {2}}, 2, "map[]"},
		"all are set":                   {[][]int{{0, 0, 0}, {2, 0, 0}, {2, 2, 2}}, 2, "map[]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var hours []int
			began := time.Now()
			wall := func(i int) time.Time { return time.Now().Add(time.Duration(hours[i]) * time.Hour) }
			clocks := NewClocks(ClockOptions{Jobs: idleJobs(), ID: record.MustServerID("a"), Emit: func(client.StateChange) {},
				Wall: func() time.Time { return wall(0) }, Clock: func() time.Duration { return time.Since(began) },
				Relay: answering(clockRoute, func(id record.ServerID) time.Time { return wall(int(id[0] - 'a')) }),
				Peers: func() (list directory.View) {
					for i := range hours[1:] {
						list = append(list, seen(record.ServerID{byte('b' + i)}, true))
					}
					return list
				}})
			named := ""
			for _, hours = range c.rounds {
				named = fmt.Sprint(clocks.Offsets(t.Context()))
				hours[0]++ // a new comparison would see this
				if last := fmt.Sprint(clocks.LastOffsets()); last != named {
					t.Errorf("%s: the last offsets are %s, want %s", name, last, named)
				}
				hours[0]--
				time.Sleep(time.Hour)
			}
			if got := time.Until(clocks.Now()); got != time.Duration(c.want)*time.Hour || named != c.named {
				t.Errorf("%s: the time is %v ahead, and %s is off; want %dh and %s", name, got, named, c.want, c.named)
			}
		})
	}
}

// The time that an answer takes must not pass for a difference of the clocks.
func TestSlowPeerIsNotCalledWrong(t *testing.T) {
	for _, delay := range []time.Duration{clockWait - time.Millisecond, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			clocks := NewClocks(ClockOptions{Jobs: idleJobs(), ID: record.MustServerID("a"), Wall: time.Now, Clock: func() time.Duration { return time.Since(began) },
				Peers: func() directory.View { return directory.View{seen(b, true)} },
				Relay: answering(clockRoute, func(record.ServerID) time.Time {
					defer time.Sleep(delay)
					return time.Now()
				})})
			if off := clocks.Offsets(t.Context()); len(off) > 0 {
				t.Errorf("after %v: %v", delay, off)
			}
		})
	}
}
