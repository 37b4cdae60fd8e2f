package bubble

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

var refills = flag.Int("refills", 4, "how many schedules with clones and rollbacks run")

// refillFaults leave the snapshots intact and heal by themselves. The simulated operator does not repair
// clones.
var refillFaults = []string{"kill", "power", "power all", "kill in a call", "one way", "both ways", "isolate", "reset",
	"damage", "promote", "stop"}

const (
	refillBytes = 3 << 20 // several chunks of a copy
	refillMax   = 10 * time.Minute
)

// A user alternates between two snapshots, cloning each and rolling back to it, and repeats every
// command that fails. A clone under its final name always equals its snapshot, and so does the
// volume after a rollback.
func TestClonesAndRollbacksUnderFaults(t *testing.T) {
	hits := map[string]int{}
	first := seedOf()
	for seed := first; seed < first+uint64(*refills) && !t.Failed(); seed++ {
		inBubble(t, seed, 3, func(w *world) {
			s := &schedule{w: w, op: newOperator(w), names: refillFaults, hits: hits, cover: cover{}}
			w.volume.Size, w.volume.OnDegraded, s.op.majority = refillBytes, roster.Majority, true
			w.bootAll()
			w.awaitHealthy()
			u := &refillUser{s: s, rng: w.rand('r'), want: map[string][]byte{}}
			u.prepare()
			w.net.setDelay(50 * time.Millisecond) // commands must last long enough to be hit
			faulty, stop := context.WithCancel(context.Background())
			var user sync.WaitGroup
			defer user.Wait()
			user.Go(func() { u.run(faulty) })
			s.crashWriter()
			s.faults()
			stop()
			s.later.Wait()
			s.calm()
			user.Wait()
			for name := range u.want {
				for _, m := range w.machines {
					w.await(name+" is readable on "+m.name, refillMax, func() bool { return u.check(m, name) })
				}
			}
			w.awaitHealthy()
			w.equal()
		})
	}
	t.Log(hits)
}

// crashWriter cuts the power of the server that writes the first clone or rollback. Writing is a
// small part of either command, so random faults rarely interrupt it.
func (s *schedule) crashWriter() {
	s.rng = s.w.rand('c')
	name := []string{volumeName, "clone0" + client.PartialSuffix}[s.rng.IntN(2)]
	for began := time.Now(); time.Since(began) < commandTimeout; time.Sleep(5 * time.Millisecond) {
		for _, m := range s.w.machines {
			p := m.process()
			writes := func(c client.ClientStatus) bool { return c.Writes > 0 }
			drafts := name != volumeName && s.rng.IntN(8) == 0 // a local copy writes as no client
			if v := p.srv.Volume(name); v != nil && (drafts || slices.ContainsFunc(v.Local().Clients, writes)) {
				s.hit("crashes while writing "+name, 1)
				s.back(m)
				p.die(s.rng.IntN(100), true)
				return
			}
		}
	}
}

type refillUser struct {
	s         *schedule
	rng       *rand.Rand
	snapshots [2][]byte         // the content of b0 and b1
	want      map[string][]byte // by volume
}

// prepare takes two snapshots that differ in scattered blocks. The first ends with a long hole.
func (u *refillUser) prepare() {
	w, m := u.s.w, u.s.w.machines[0]
	conn, err := m.process().srv.Volume(volumeName).Connect(context.Background(), volume.ClientInfo{Identity: "db1"})
	if err != nil {
		w.fatalf("connect: %v", err)
	}
	defer conn.Close()
	content, done := make([]byte, refillBytes), make(chan error, 1)
	for i, span := range []int{refillBytes / 3, refillBytes} {
		for range 20 {
			p := conn.Alloc(sector * (1 + u.rng.IntN(16)))
			copy(p, bytes.Repeat([]byte{byte(1 + u.rng.IntN(255))}, len(p)))
			off := sector * u.rng.IntN((span-len(p))/sector)
			copy(content[off:], p)
			conn.Submit(context.Background(), &volume.Write{Kind: volume.OpWrite, Off: int64(off), Len: int64(len(p)), Data: p, Done: func(err error) { done <- err }})
			if err := <-done; err != nil {
				w.fatalf("write: %v", err)
			}
		}
		u.snapshots[i] = bytes.Clone(content)
		w.order(m, "bookmark", client.BookmarkRequest{Name: fmt.Sprint("b", i)}, nil)
	}
	conn.Leave()
}

// run plays at least one round, and starts no further one after ctx has ended.
func (u *refillUser) run(ctx context.Context) {
	for i := 0; i == 0 || ctx.Err() == nil; i++ {
		snapshot, clone := fmt.Sprint("b", i%2), fmt.Sprint("clone", i)
		u.want[volumeName], u.want[clone] = u.snapshots[i%2], u.snapshots[i%2]
		var both sync.WaitGroup // the clone reads a snapshot while the rollback rewrites the image
		both.Go(func() {
			u.retry("clone", i, func(m *machine) bool {
				m.clone(snapshot, clone)
				return u.check(m, clone) // the command may have succeeded without a reply
			})
		})
		u.retry("rollback", i, func(m *machine) bool {
			// "passed" prevents relaying: an orphaned request could overtake the next round's.
			var r client.RollbackReport
			return u.s.master(m).command("rollback?passed", client.RollbackRequest{To: snapshot, Force: true}, &r) == nil && r.Done
		})
		u.retry("read", i, func(m *machine) bool { return u.check(m, volumeName) })
		both.Wait()
	}
}

// retry calls try with one server after another until it succeeds.
func (u *refillUser) retry(what string, first int, try func(*machine) bool) {
	w := u.s.w
	for i, began := first, time.Now(); !try(w.machines[i%len(w.machines)]); i++ {
		if time.Since(began) > refillMax {
			w.describe()
			w.errorf("%s has not succeeded after %v", what, refillMax)
			return
		}
		u.s.hit(what+" retries", 1)
		time.Sleep(500 * time.Millisecond)
	}
	u.s.hit(what+"s", 1)
}

// check compares a volume on m with the expected content. It returns false if the volume cannot be read.
func (u *refillUser) check(m *machine, name string) (read bool) {
	p, got := m.process(), make([]byte, refillBytes)
	alive := p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		if v := p.srv.Volume(name); v != nil {
			if conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "reader", ReadOnly: true}); err == nil {
				defer conn.Close()
				defer conn.Leave()
				read = conn.ReadAt(ctx, got, 0) == nil
			}
		}
	})
	if read = read && alive; read && !bytes.Equal(got, u.want[name]) {
		m.w.errorf("%s on %s differs from its snapshot: %s", name, m.name, differ(got, u.want[name]))
	}
	return read
}

// clone runs the whole command on m and traces its answer.
func (m *machine) clone(snapshot, name string) {
	body, _ := json.Marshal(client.CloneRequest{At: snapshot, To: name}) // strings only
	p, rec := m.process(), httptest.NewRecorder()
	p.use(func(ctx context.Context) {
		p.door.ServeHTTP(rec, httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/volumes/"+volumeName+"/clone?wait", bytes.NewReader(body)))
	})
	lines := strings.Split(strings.TrimSpace(rec.Body.String()), "\n")
	m.w.tracef("%s: clone %s: %s", m.name, name, lines[len(lines)-1])
}
