package pointintime_test

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// state is a volume's content from a time on.
type state struct {
	since time.Time
	seq   uint64 // 0: any that has this content
	held  []byte
}

// wantMoment compares the moment at as server i shows it.
func wantMoment(c *servertest.Cluster, i int, at string, want *state, name string) {
	c.T.Helper()
	l, err := c.Vol(i).PointInTime().LookBack(c.T.Context(), at)
	if err != nil {
		c.T.Errorf("server %s at %s: %v", c.Addrs[i].ID, at, err)
		return
	}
	defer l.Close()
	got := make([]byte, l.SizeBytes)
	if err := l.ReadAt(c.T.Context(), got, 0); err != nil || !bytes.Equal(got, want.held) || want.seq != 0 && l.Seq != want.seq || name != "" && l.Name != name {
		c.T.Errorf("server %s at %s shows %s, number %d of %v, want number %d of %v; equal: %v, %v",
			c.Addrs[i].ID, at, l.Name, l.Seq, l.Time, want.seq, want.since, bytes.Equal(got, want.held), err)
	}
}

// An open view after a snapshot retains the records from there on, so every later moment stays readable until
// the last view closes.
func TestEachMomentIsShownAsLongAsItsRecordsAreKept(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "db1")
		held := make([]byte, c.Volume.Size)
		write := func() state {
			p := servertest.Noise(r, 512*(1+r.IntN(60)))
			off := 512 * r.IntN((len(held)-len(p))/512)
			if r.IntN(5) == 0 {
				clear(p)
				if err := cl.Change(volume.OpTrim, int64(off), nil, int64(len(p))); err != nil {
					t.Fatal(err)
				}
			} else {
				cl.Write(int64(off), p)
			}
			copy(held[off:], p)
			return state{time.Now(), uint64(c.Vol(0).State().Committed), bytes.Clone(held)}
		}
		pause := func() { time.Sleep(time.Duration(1+r.IntN(5000)) * time.Millisecond) }
		for range 5 {
			write()
			pause()
		}
		c.Snapshot(0, "noon")
		noon := state{time.Now(), uint64(c.Vol(0).State().Committed), bytes.Clone(held)}
		time.Sleep(time.Millisecond)
		states := []state{write()}
		var looks []*pointintime.Reader
		for i := range 3 {
			c.Await(i, "aware of the commit", func(client.VolumeStatus) bool { return uint64(c.Vol(i).State().Committed) >= states[0].seq })
			l, err := c.Vol(i).PointInTime().LookBack(t.Context(), strconv.FormatUint(states[0].seq, 10))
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
			wantMoment(c, r.IntN(3), strconv.FormatUint(s.seq, 10), s, "")
			until := s.since.Add(time.Duration(r.Int64N(int64(states[n+1].since.Sub(s.since)))))
			wantMoment(c, r.IntN(3), until.Format(time.RFC3339Nano), s, "")
		}
		wantMoment(c, 1, "-0s", &states[len(states)-1], "")
		if _, err := c.Vol(1).PointInTime().LookBack(t.Context(), "1000000"); err == nil || !strings.Contains(err.Error(), "has no record number") {
			t.Errorf("a number that the volume has not reached: got %v, want a refusal", err)
		}
		cl.Close()
		c.Await(0, "without clients", func(s client.VolumeStatus) bool { return s.Holder == "" })
		back := &states[7]
		done, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"`+back.since.Format(time.RFC3339Nano)+`"}`)
		if err != nil || !done.Done || done.To.Seq != back.seq {
			t.Fatalf("rollback: %+v, %v", done, err)
		}
		c.WantVolume(back.held, 0, 1, 2)

		for _, l := range looks {
			l.Close()
		}
		c.AwaitHealthy(0, 1, 2)
		for i := range 3 {
			c.Await(i, "trimmed", func(client.VolumeStatus) bool { return uint64(c.Vol(i).Journal().First()) > noon.seq+1 })
		}
		for i := range 3 {
			wantMoment(c, i, strconv.FormatUint(noon.seq, 10), &noon, "noon")
			for _, at := range []string{strconv.FormatUint(states[7].seq, 10), states[7].since.Format(time.RFC3339Nano)} {
				if _, err := c.Vol(i).PointInTime().LookBack(t.Context(), at); !errors.Is(err, pointintime.ErrNotKept) || !strings.Contains(err.Error(), "@noon") {
					t.Errorf("a moment whose records are gone: got %v, want a refusal that names the snapshot", err)
				}
			}
		}
	})
}
