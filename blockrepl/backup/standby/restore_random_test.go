package standby_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// TestRestoresWithSnapshots gives a volume a random past, loses its site, and restores it with its snapshots while
// servers crash. Each snapshot must be as it was, and no number may give a content that no client has seen. The restored
// volume then gets a past of its own, and is restored again.
func TestRestoresWithSnapshots(t *testing.T) {
	playSeeds(t, 2**seedCount, func(t *testing.T, seed uint64, seen map[string]int) {
		w := &world{tune: func(_ *site, o *server.Options) {
			o.Archive.Store = distant{o.Archive.Store}
			if seed%2 == 0 { // old snapshots then get bases of their own
				o.Archive.Keep.Age = 6 * time.Minute
			}
		}}
		servers := 1
		if seed%3 == 0 {
			servers = 3
		}
		w.begin(t, seed, servers, func(w *world) {
			p := &past{world: w, seen: seen, slots: 4, taken: map[string]stamps{}, ever: map[stamps]bool{"": true}}
			w.a.create("db", 4*slotApart)
			p.live(w.a, "db")
			want, source := w.a.snapshots("db"), w.a.volume("db").UUID().String()
			w.a.killAll()
			p.restore("db", source, want)
			p.live(w.b, "db")
			p.restore("again", w.b.volume("db").UUID().String(), w.b.snapshots("db"))
		})
	})
}

// distant is a store whose reads take time, so that a crash can strike between them.
type distant struct{ objstore.Store }

func (d distant) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	clock.Sleep(ctx, 200*time.Millisecond)
	return d.Store.Get(ctx, name, bytesMax)
}

// past is one seed of TestRestoresWithSnapshots.
type past struct {
	*world
	seen  map[string]int
	slots int
	stamp uint16
	now   stamps
	taken map[string]stamps // the content of every snapshot
	ever  map[stamps]bool
}

func (p *past) write(s *site, name string) {
	for _, slot := range p.rand.Perm(p.slots)[:3] {
		p.stamp++
		stamp := p.stamp * uint16(min(1, p.rand.IntN(4)))
		s.put(name, stamp, slot)
		p.now = p.now.with(slot, stamp)
		p.ever[p.now] = true
	}
}

func (p *past) live(s *site, name string) {
	p.write(s, name)
	for range 16 {
		switch n, names := p.rand.IntN(100), slices.Sorted(maps.Keys(s.snapshots(name))); {
		case n < 35:
			p.write(s, name)
		case n < 65 || len(names) == 0:
			q := client.SnapshotRequest{Name: fmt.Sprint("s", len(p.taken)), Hold: n%3 == 0}
			if n%3 == 1 {
				q.KeepSeconds = 86400
			}
			s.snapshot(name, q)
			p.taken[q.Name] = p.now
		case n < 70:
			gone := names[p.rand.IntN(len(names))]
			s.snapshot(name, client.SnapshotRequest{Name: gone, Existing: true})
			s.snapshot(name, client.SnapshotRequest{Name: gone, Remove: true})
		case n < 78:
			p.slots += 3
			s.must(s.operator().Resize(p.t.Context(), name, client.ResizeRequest{SizeBytes: int64(p.slots) * slotApart}))
		default:
			time.Sleep(4 * time.Minute) // for another base
		}
		time.Sleep(time.Duration(p.rand.IntN(8)) * time.Second)
	}
	s.awaitArchived(name)
	number := uint64(s.volume(name).State().Committed)
	p.await("the list of snapshots in the archive", func() bool { return s.volume(name).Archived().HasAll(number) })
}

// restore runs a job at the second site, and crashes servers while the job writes.
func (p *past) restore(name, source string, want map[string]client.Snapshot) {
	b, ctx := p.b, p.t.Context()
	job, err := b.operator().StartRestoreJob(ctx, client.RestoreJobRequest{Volume: name, SourceUUID: source, WithSnapshots: true})
	b.must(job, err)
	for id, crashes, end := job.ID, 0, time.Now().Add(time.Hour); job.State != client.RestoreJobEnded && time.Now().Before(end); {
		time.Sleep(190 * time.Millisecond)
		i := p.rand.IntN(len(b.Servers))
		if v := b.Servers[i].Volume(name + client.PartialSuffix); v != nil && servertest.StatusOf(v).Holder != "" && crashes < 3 && p.rand.IntN(6) == 0 {
			if len(b.Servers) == 1 && v.Filling() != "" {
				if conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "curious", Addr: "test", ReadOnly: true}); err == nil && conn.Close() == nil && v.Filling() != "" && len(want) > 0 {
					p.t.Fatal("a client can read the unfinished volume")
				}
			}
			crashes++
			p.logf("server %d crashes with %d snapshots", i, len(v.PointInTime().Snapshots()))
			b.Kill(i)
			time.Sleep(time.Duration(p.rand.IntN(30)) * time.Second)
			b.Start(i)
		}
		job, _ = b.operator().RestoreJob(ctx, id)
	}
	if len(job.Volumes) != 1 || job.Volumes[0].Outcome != client.RestoreRestored {
		p.t.Fatalf("the job: %+v", job)
	}
	if job.Volumes[0].Resumed {
		p.seen["a resumed restore"]++
	}
	p.await("all copies", func() bool { return b.status(name).State == client.StateHealthy })
	p.check(name, want)
}

func (p *past) check(name string, want map[string]client.Snapshot) {
	b, v := p.b, p.b.volume(name)
	b.want(name, "", p.now)
	have := b.snapshots(name)
	if len(have) != len(want) || v.State().Size != int64(p.slots)*slotApart {
		p.t.Fatalf("got %d bytes and the snapshots %+v, want %d slots and %+v", v.State().Size, have, p.slots, want)
	}
	for _, s := range want {
		if got := have[s.Name]; !got.Time.Equal(s.Time) || got.Held != s.Held || got.SizeBytes != s.SizeBytes || (got.LeftSeconds == 0) != (s.LeftSeconds == 0) {
			p.t.Fatalf("got the snapshot %+v, want %+v", got, s)
		}
		b.want(name, s.Name, p.taken[s.Name])
		if found, _, err := v.PointInTime().FindMoment(p.t.Context(), s.Time.Format(time.RFC3339Nano)); err != nil || found.Time.Before(s.Time) {
			p.t.Fatalf("the time of %s gives %+v, %v", s.Name, found, err)
		}
		p.seen["a restored snapshot"]++
	}
	for number := range v.State().Committed {
		at := fmt.Sprint(number + 1)
		if found, _, err := v.PointInTime().FindMoment(p.t.Context(), at); err == nil && found.Name == at && !p.ever[b.content(name, at)] {
			p.t.Fatalf("number %s holds %v, which no client has seen", at, b.content(name, at))
		}
	}
}
