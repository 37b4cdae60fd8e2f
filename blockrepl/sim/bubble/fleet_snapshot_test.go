package bubble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A fleet keeps a model of its snapshots. A volume's only writer takes them between two writes, so it knows their
// content. At the end every copy must have exactly these.

// fleetSnapshots is the model of one volume's snapshots.
type fleetSnapshots struct {
	every atomic.Int64 // a command is tried in one of so many rounds; 0: never

	mu      sync.Mutex
	content map[string][]byte // of each that a command tried to take
	sure    map[string]bool   // true: it was taken; false: it was removed; no entry: the outcome is unknown
}

// changeSnapshots takes or removes a snapshot now and then. The last write must have been acknowledged.
func (c *fleetClient) changeSnapshots(ctx context.Context, p *process) {
	m := &c.snapshots
	if every := m.every.Load(); every == 0 || c.rng.Int64N(every) > 0 {
		return
	}
	q := m.choose(c.rng, c.content[:])
	var r client.SnapshotReport
	if err := p.send(ctx, c.name, record.VolumeID{}, "bookmark", q, &r); err != nil || p.dead() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sure[q.Name] = !q.Remove
}

// choose returns the next command, whose outcome is unknown from then on.
func (m *fleetSnapshots) choose(rng *rand.Rand, content []byte) client.SnapshotRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.content == nil {
		m.content, m.sure = map[string][]byte{}, map[string]bool{}
	}
	taken := slices.DeleteFunc(slices.Sorted(maps.Keys(m.sure)), func(name string) bool { return !m.sure[name] })
	if rng.IntN(12) < len(taken)-3 {
		name := taken[rng.IntN(len(taken))]
		delete(m.sure, name)
		return client.SnapshotRequest{Name: name, Remove: true}
	}
	name := fmt.Sprint("m", len(m.content))
	m.content[name] = bytes.Clone(content)
	return client.SnapshotRequest{Name: name}
}

// takeSnapshots makes the client of v take some, and then stop.
func (f *fleet) takeSnapshots(v *fleetVolume, n int) {
	count := func() int {
		v.snapshots.mu.Lock()
		defer v.snapshots.mu.Unlock()
		return len(v.snapshots.sure)
	}
	n += count()
	v.snapshots.every.Store(1)
	defer v.snapshots.every.Store(0)
	f.until(peerTimeout/10, func() string { return map[bool]string{true: "no snapshots are taken"}[count() < n] })
}

// wantSnapshots waits until every copy of every volume agrees with the model.
func (f *fleet) wantSnapshots() {
	for _, v := range f.all() {
		v.snapshots.every.Store(0)
	}
	f.until(peerTimeout, func() (open string) {
		for _, v := range f.all() {
			status := f.lead(v.name)
			if len(status.Config.InSync) == 0 {
				return v.name + " has no master"
			}
			for _, s := range status.Config.InSync {
				p, why := f.machineOf(s.ID).process(), "it is off"
				p.use(func(ctx context.Context) { why = v.snapshots.compare(ctx, f, p.srv.Volume(v.name)) })
				if why != "" {
					return fmt.Sprintf("%s on %s: %s", v.name, s.ID, why)
				}
			}
		}
		return ""
	})
}

// compare returns what one copy still lacks. Wrong content is an error at once.
func (m *fleetSnapshots) compare(ctx context.Context, f *fleet, v *volume.Volume) string {
	if v == nil {
		return "it does not run"
	}
	m.mu.Lock()
	content, sure := maps.Clone(m.content), maps.Clone(m.sure)
	m.mu.Unlock()
	list := v.PointInTime().OwnSnapshots()
	for _, b := range slices.Concat(list.Snapshots, list.Missing) {
		if taken, known := sure[b.Name]; known && !taken {
			return "removed snapshot " + b.Name + " is listed"
		}
	}
	for _, b := range v.PointInTime().Snapshots() {
		got, err := readSnapshot(v.PointInTime().LookAt(ctx, b.Seq))
		if err != nil {
			return fmt.Sprintf("snapshot %s: %v", b.Name, err)
		}
		if !bytes.Equal(got, content[b.Name]) && !exUnsureSnapshot.when(!sure[b.Name]) {
			f.errorf("snapshot %s of %s: %s", b.Name, v.Name(), differ(got, content[b.Name]))
		}
		delete(sure, b.Name)
	}
	for name, taken := range sure {
		if taken {
			st, found := v.SnapshotTransfer().Status()
			return fmt.Sprintf("snapshot %s is missing: %+v %+v", name, st, found)
		}
	}
	return ""
}

// withSnapshots runs body once volume v is healthy on those servers, and has snapshots that differ.
func withSnapshots(t *testing.T, n int, servers string, body func(f *fleet, v *fleetVolume)) {
	inFleet(t, seedOf(), n, 2, func(f *fleet) {
		f.create("v", on(servers))
		f.settle()
		f.takeSnapshots(f.all()[0], 3)
		body(f, f.all()[0])
		f.wantSnapshots()
	})
}

// withhold keeps a machine from sending snapshots until it restarts, or release is called.
func (f *fleet) withhold(m *machine) (release func()) {
	p := m.process()
	p.srv.Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
		if c.Path == transfer.PageRoute.Path {
			return errors.New("withheld")
		}
		return serve()
	})
	return func() { p.srv.Intercept(nil) }
}

func TestSnapshotsOutliveAllServersOfTheirVolume(t *testing.T) {
	withSnapshots(t, 8, "a b c", func(f *fleet, v *fleetVolume) {
		v.snapshots.every.Store(10)
		f.drain(f.host("a"), true)
		f.settle(f.host("a"))
		for _, name := range []string{"b", "c"} {
			f.host(name).crash(50)
			f.settle(f.host(name))
		}
		if lost := f.eventsOf(client.EventSnapshotLost); len(lost) > 0 {
			f.errorf("%+v", lost)
		}
	})
}

// Bug: a snapshot that was taken during a drain went away with the old member.
func TestDrainEndsOnlyWhenTheNewMemberHasTheSnapshots(t *testing.T) {
	withSnapshots(t, 2, "a", func(f *fleet, v *fleetVolume) {
		release := f.withhold(f.host("a"))
		f.drain(f.host("a"), true)
		f.takeSnapshots(v, 1)
		f.awaitBlocked("v", "b cannot fetch snapshot")
		f.wantMembers("v", "a b")
		release()
		f.settle(f.host("a"))
	})
}

// The last holder dies before the others have fetched its snapshots, and returns after it was replaced.
func TestReplacedServerHandsOverItsSnapshotsBeforeItSetsItsCopyAside(t *testing.T) {
	withSnapshots(t, 8, "a b c", func(f *fleet, v *fleetVolume) {
		for _, m := range f.machines[:3] {
			f.withhold(m)
		}
		for _, m := range f.machines[:3] {
			m.crash(100)
			time.Sleep(3 * peerTimeout)
			f.must("/v1/heals", client.HealRequest{}) // so many deaths look like an outage
			f.settle(m)
		}
		f.until(peerTimeout, func() string {
			if status := f.runAt(f.lead(v.name).Self.String(), "status "+v.name).stdout; !strings.Contains(status, "if the server is gone for good: blockrepl server retire") {
				return "the status does not name the servers that may have the snapshots:\n" + status
			}
			return ""
		})
		if lost := f.eventsOf(client.EventSnapshotLost); len(lost) > 0 {
			f.errorf("snapshots count as lost, although their holder is only off: %v", lost)
		}
		f.restart(f.host("c"))
		f.settle(f.host("c"))
	})
}
