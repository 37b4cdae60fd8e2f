package server

import (
	"bytes"
	"strconv"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
)

// state is a volume's content from a time on.
type state struct {
	since time.Time
	seq   uint64 // 0: any that has this content
	held  []byte
}

// wantMoment compares the moment at as server i shows it.
func (c *cluster) wantMoment(i int, at string, want *state, name string) {
	c.t.Helper()
	l, err := c.vol(i).timeline.LookBack(c.t.Context(), at)
	if err != nil {
		c.t.Errorf("server %s at %s: %v", c.addrs[i].ID, at, err)
		return
	}
	defer l.Close()
	got := make([]byte, l.SizeBytes)
	if err := l.ReadAt(c.t.Context(), got, 0); err != nil || !bytes.Equal(got, want.held) || want.seq != 0 && l.Seq != want.seq || name != "" && l.Name != name {
		c.t.Errorf("server %s at %s shows %s, number %d of %v, want number %d of %v; equal: %v, %v",
			c.addrs[i].ID, at, l.Name, l.Seq, l.Time, want.seq, want.since, bytes.Equal(got, want.held), err)
	}
}

// An open view after a bookmark retains the records from there on, so every later moment stays readable until
// the last view closes.
func TestEachMomentIsShownAsLongAsItsRecordsAreKept(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(0, "db1")
		held := make([]byte, c.volume.Size)
		write := func() state {
			p := noise(r, 512*(1+r.IntN(60)))
			off := 512 * r.IntN((len(held)-len(p))/512)
			if r.IntN(5) == 0 {
				clear(p)
				if err := cl.change(OpTrim, int64(off), nil, int64(len(p))); err != nil {
					t.Fatal(err)
				}
			} else {
				cl.write(int64(off), p)
			}
			copy(held[off:], p)
			return state{time.Now(), c.vol(0).published.commit.Load(), bytes.Clone(held)}
		}
		pause := func() { time.Sleep(time.Duration(1+r.IntN(5000)) * time.Millisecond) }
		for range 5 {
			write()
			pause()
		}
		c.bookmark(0, "noon")
		noon := state{time.Now(), c.vol(0).published.commit.Load(), bytes.Clone(held)}
		time.Sleep(time.Millisecond)
		states := []state{write()}
		var looks []*timeline.LookBack
		for i := range 3 {
			c.await(i, "aware of the commit", func(VolumeStatus) bool { return c.vol(i).published.commit.Load() >= states[0].seq })
			l, err := c.vol(i).timeline.LookBack(t.Context(), strconv.FormatUint(states[0].seq, 10))
			if err != nil {
				t.Fatal(err)
			}
			looks = append(looks, l)
		}
		for range 60 {
			pause()
			states = append(states, write())
		}
		pause()
		for range 20 {
			n := r.IntN(len(states) - 1)
			s := &states[n]
			c.wantMoment(r.IntN(3), strconv.FormatUint(s.seq, 10), s, "")
			until := s.since.Add(time.Duration(r.Int64N(int64(states[n+1].since.Sub(s.since)))))
			c.wantMoment(r.IntN(3), until.Format(time.RFC3339Nano), s, "")
		}
		c.wantMoment(1, "-0s", &states[len(states)-1], "")
		c.wantMoment(1, "1000000", &states[len(states)-1], "")
		cl.Close()
		c.await(0, "without clients", func(s VolumeStatus) bool { return s.Holder == "" })
		back := &states[7]
		done, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"`+back.since.Format(time.RFC3339Nano)+`"}`)
		if err != nil || !done.Done || done.To.Seq != back.seq {
			t.Fatalf("rollback: %+v, %v", done, err)
		}
		c.wantVolume(back.held, 0, 1, 2)

		for _, l := range looks {
			l.Close()
		}
		c.awaitHealthy(0, 1, 2)
		for i := range 3 {
			c.await(i, "trimmed", func(VolumeStatus) bool { return uint64(c.vol(i).Journal().First()) > noon.seq+1 })
			c.wantMoment(i, strconv.FormatUint(states[7].seq, 10), &noon, "noon")
		}
	})
}
