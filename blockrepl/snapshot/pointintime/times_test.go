package pointintime_test

import (
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// wrongClock returns an option that makes the clock of server a run ahead by the value of off.
func wrongClock(off *atomic.Int64) func(*server.Options) {
	return func(o *server.Options) {
		if o.ID.String() == "a" {
			o.Wall = func() time.Time { return time.Now().Add(time.Duration(off.Load())) }
		}
	}
}

// Bug: after the master's clock was behind for a moment, a time before the damage opened a state after it.
func TestWrongClockNeverOpensAnotherState(t *testing.T) {
	for _, servers := range []int{1, 3} {
		for _, wrong := range []time.Duration{-2 * time.Hour, 40 * 24 * time.Hour} {
			var off atomic.Int64
			servertest.InBubble(t, servers, wrongClock(&off), func(t *testing.T, c *servertest.Cluster) {
				c.Start([]int{0, 1, 2}[:servers]...)
				cl, line := c.Connect(0, "db1"), c.Vol(0).PointInTime()
				c.Must(nil, line.SetHistory(t.Context(), time.Hour))
				times := map[uint64]time.Time{}
				for _, ahead := range []time.Duration{0, 0, wrong, wrong, 0, 0} {
					off.Store(int64(ahead))
					time.Sleep(2 * time.Second)
					cl.Write(0, make([]byte, 4096))
					if ahead != 0 {
						c.Snapshot(0, "b"+strconv.Itoa(len(times)))
					}
					time.Sleep(time.Second)
					times[uint64(c.Vol(0).State().Committed)] = time.Now()
				}
				time.Sleep(time.Minute)
				opened := 0
				for want, at := range times {
					got, _, err := line.FindMoment(t.Context(), at.Format(time.RFC3339Nano))
					if err == nil && got.Seq == want {
						opened++
					} else if servers > 1 || !errors.Is(err, stamps.ErrOutOfOrder) { // a majority corrects the clock
						t.Errorf("%d servers, off by %v: the time of number %d opens %d, %v", servers, wrong, want, got.Seq, err)
					}
				}
				if opened == 0 {
					t.Errorf("%d servers, off by %v: every time is refused", servers, wrong)
				}
			})
		}
	}
}

func TestTimeIsFoundAmongMoreRecordsThanAreSampled(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		cl, line := c.Connect(0, "db1"), c.Vol(0).PointInTime()
		c.Must(nil, line.SetHistory(t.Context(), time.Hour))
		times := map[uint64]time.Time{}
		for i := range 4500 {
			time.Sleep(time.Millisecond)
			if cl.Write(0, make([]byte, 512)); i%449 == 0 {
				times[uint64(c.Vol(0).State().Committed)] = time.Now()
			}
		}
		for want, at := range times {
			if got, _, err := line.FindMoment(t.Context(), at.Format(time.RFC3339Nano)); err != nil || got.Seq != want {
				t.Errorf("the time of number %d opens %d, %v", want, got.Seq, err)
			}
		}
	})
}

func TestStatusNamesAWrongClockOnEveryServer(t *testing.T) {
	var off atomic.Int64
	servertest.InBubble(t, 3, wrongClock(&off), func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitLinks(0, 1, 2)
		for ahead, want := range map[time.Duration]string{time.Hour: "1h0m0s ahead", -time.Minute: "1m0s behind", 0: ""} {
			off.Store(int64(ahead))
			for i := range 3 {
				st, err := c.Operator(i).ClusterStatus(t.Context(), "")
				c.Must(nil, err)
				if a := st.Servers[0]; a.ClockAheadSeconds != ahead.Seconds() || !strings.Contains(a.Reason, want) || st.Servers[1].Reason+st.Servers[2].Reason != "" {
					t.Errorf("a is %v ahead, and server %d says %+v", ahead, i, st.Servers)
				}
			}
		}
	})
}

func TestPrintedTimeOfASnapshotOpensIt(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		cl, line := c.Connect(0, "db1"), c.Vol(0).PointInTime()
		for _, name := range []string{"monday", "tuesday"} {
			time.Sleep(2300 * time.Millisecond)
			cl.Write(0, make([]byte, 512))
			c.Snapshot(0, name)
		}
		for _, b := range line.OwnSnapshots().Snapshots {
			if got, _, err := line.FindMoment(t.Context(), client.FormatTime(b.Time)); err != nil || got.Name != b.Name {
				t.Errorf("the time of %s opens %s, %v", b.Name, got.Name, err)
			}
		}
	})
}

// Bug: with the later moment first, diff said that nothing was written.
func TestDiffTakesItsMomentsInEitherOrder(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		cl := c.Connect(0, "db1")
		var moments []string // one block is written before each
		for i, name := range []string{"monday", "", "", "tuesday", "", ""} {
			time.Sleep(2 * time.Second)
			cl.Write(int64(i)<<16, make([]byte, 4096))
			at := []string{strconv.FormatUint(uint64(c.Vol(0).State().Committed), 10), time.Now().Format(time.RFC3339Nano)}[i%2]
			if name != "" {
				c.Snapshot(0, name)
				at = name
			}
			moments = append(moments, at)
		}
		for i, from := range moments {
			for j, to := range moments {
				r, err := c.Vol(0).PointInTime().Diff(t.Context(), from, to, 0)
				c.Must(nil, err)
				listed := map[int]bool{}
				for _, x := range r.Extents {
					listed[int(x.Offset>>16)] = true
				}
				for block := min(i, j) + 1; block <= max(i, j); block++ {
					if !listed[block] {
						t.Errorf("diff %s %s lacks block %d: %+v", from, to, block, r.Extents)
					}
				}
			}
		}
	})
}
