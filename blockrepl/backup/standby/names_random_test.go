package standby_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// TestSitesByName moves several volumes back and forth between two clusters, while they are renamed, exchanged, rolled
// back, removed, restored and recovered at either site. A name and a time must give what the clients of that name saw
// then, and an activation must open under each name what the first site had under it.
func TestSitesByName(t *testing.T) {
	playSeeds(t, 2**seedCount, func(t *testing.T, seed uint64, seen map[string]int) {
		servers := 1
		if seed%8 == 0 {
			servers = 3
		}
		inWorldWith(t, seed, servers, true, func(w *world) {
			p := &story{world: w, ledger: newLedger(), from: w.a, to: w.b, seen: seen, taken: map[string]stamps{}}
			p.run()
		})
	})
}

// storyNames are few, so that they are often used again.
var storyNames = []string{"db", "live", "test", "tmp"}

const storySlots = 4

// story is one seed.
type story struct {
	*world
	*ledger
	from, to *site // the one with the clients, and the standby site
	stamp    uint16
	taken    map[string]stamps // the content of every snapshot
	removed  []string          // the ids of the volumes removed since secure
	fills    []numbers         // around rollbacks and times as a standby
	seen     map[string]int
}

// numbers is a run of one volume's records.
type numbers struct {
	volume      record.VolumeID
	first, last record.Seq
}

func (p *story) note(what string, args ...any) {
	p.t.Helper()
	p.seen[what]++
	p.logf("%s: %s %v", p.from.name, what, args)
}

func pick[T any](p *story, list []T) T { return list[p.rand.IntN(len(list))] }

func (p *story) run() {
	p.create()
	p.create()
	p.settle()
	p.to.follow(client.FollowRequest{})
	for range 3 {
		for range 4 + p.rand.IntN(8) {
			p.act()
			p.sight()
			if p.rand.IntN(2) == 0 {
				p.settle()
				p.sight()
			}
		}
		p.switchOver()
		p.wayBack()
		p.probe(4)
	}
	restored := p.seen["a restore to a time"]
	p.probe(12)
	if p.seen["a restore to a time"] == restored {
		p.t.Error("every restore is refused")
	}
	for _, run := range p.fills[:min(2, len(p.fills))] {
		for number := run.first; number <= run.last; number++ {
			p.probeNumber(p.from, run.volume, number)
		}
	}
}

func (p *story) act() {
	switch n := p.rand.IntN(100); {
	case n < 20:
		p.write(pick(p, p.names()))
	case n < 30:
		p.create()
	case n < 42:
		if to, ok := p.freeName(); ok {
			p.move(pick(p, p.names()), to)
		}
	case n < 56:
		p.swap()
	case n < 68:
		p.rollBack()
	case n < 77:
		p.remove()
	case n < 85:
		p.restoreUnderItsName()
	case n < 94:
		p.recover()
	default:
		p.removeStandby()
	}
}

func (p *story) write(name string) {
	for _, slot := range p.rand.Perm(storySlots)[:2+p.rand.IntN(2)] {
		p.stamp++
		p.from.put(name, p.stamp, slot)
		p.see(name, p.now[name].content.with(slot, p.stamp))
	}
	p.logf("%s: %s holds %v", p.from.name, name, p.now[name].content)
}

// freeName returns a name that no client uses. It removes the standby that may still have it from an earlier time.
func (p *story) freeName() (string, bool) {
	free := slices.DeleteFunc(slices.Clone(storyNames), func(name string) bool { _, used := p.now[name]; return used })
	if len(free) == 0 {
		return "", false
	}
	name := pick(p, free)
	if slices.Contains(p.from.volumeNames(), name) {
		p.from.remove(name)
	}
	return name, true
}

func (p *story) create() {
	if name, ok := p.freeName(); ok && len(p.now) < len(storyNames)-1 {
		p.from.create(name, storySlots*slotApart)
		p.note("a creation", name, p.from.volume(name).UUID())
		p.replace(name, "")
		p.write(name)
	}
}

func (p *story) move(from, to string) {
	p.note("a rename", from, to)
	p.from.must(p.from.operator().Rename(p.t.Context(), from, client.RenameRequest{To: to}))
	p.rename(from, to)
}

func (p *story) swap() {
	names := p.names()
	free, ok := p.freeName()
	if !ok || len(names) < 2 {
		return
	}
	policy := p.rand.Perm(len(names))
	a, b := names[policy[0]], names[policy[1]]
	p.note("a swap", a, b)
	for _, step := range [][2]string{{a, free}, {b, a}, {free, b}} {
		p.move(step[0], step[1])
		if p.rand.IntN(4) == 0 {
			p.sight()
		}
	}
}

func (p *story) rollBack() {
	name, snapshot := pick(p, p.names()), fmt.Sprint("s", len(p.taken))
	p.from.snapshot(name, client.SnapshotRequest{Name: snapshot})
	p.taken[snapshot] = p.now[name].content
	p.write(name)
	p.sight()
	v := p.from.volume(name)
	first := v.State().Committed
	p.note("a rollback", name, snapshot)
	p.from.must(p.from.operator().Rollback(p.t.Context(), name, client.RollbackRequest{To: snapshot, IgnoreSpace: true, Disconnect: true}))
	p.see(name, p.taken[snapshot])
	p.fills = append(p.fills, numbers{v.UUID(), first, v.State().Committed})
}

func (p *story) remove() {
	if len(p.now) < 2 {
		return
	}
	name := pick(p, p.names())
	if p.rand.IntN(3) > 0 {
		p.settle()
	}
	p.lose(p.secured) // its last writes may never be sent
	p.note("a removal", name)
	p.removed = append(p.removed, p.from.volume(name).UUID().String())
	p.from.remove(name)
	delete(p.now, name)
}

// removeStandby removes a volume at the standby site, which must get a new standby by itself.
func (p *story) removeStandby() {
	if names := p.to.volumeNames(); len(names) > 0 {
		name := pick(p, names)
		p.note("a removal of a standby", name)
		_, err := p.to.operator().Remove(p.t.Context(), name, client.RemoveRequest{Disconnect: true, NoMajority: true, AcceptLoss: true})
		p.logf("%v", err) // the follower may have just renamed it
	}
}

// restoreUnderItsName brings back a volume that has gone, as it was at an earlier time.
func (p *story) restoreUnderItsName() {
	name, ok := p.freeName()
	times := slices.DeleteFunc(slices.Clone(p.sightings[:p.secured]), func(s sighting) bool { return !s.names[name].based || s.unsent || s.contested })
	if !ok || len(times) == 0 || len(p.now) == len(storyNames)-1 {
		return
	}
	then, ctx, partial := pick(p, times), p.t.Context(), name+client.PartialSuffix
	p.from.create(partial, storySlots*slotApart)
	p.note("a restore under the name", name, then.at, p.from.volume(partial).UUID())
	p.from.must(p.from.operator().FromArchive(ctx, partial, client.FromArchiveRequest{Volume: name, To: then.at}))
	p.from.must(p.from.operator().Rename(ctx, partial, client.RenameRequest{To: name}))
	p.from.want(name, "", then.names[name].content)
	p.replace(name, then.names[name].content)
}

// recover reinstalls all servers of the site, and makes its volumes again from their images.
func (p *story) recover() {
	p.settle()
	ids := map[string]string{}
	for _, name := range p.names() {
		ids[name] = p.from.volume(name).UUID().String()
	}
	p.from.reinstall()
	for _, name := range p.names() {
		var r client.RecoverReport
		p.await("the recovery of "+name, func() bool {
			st, err := p.from.operator().ClusterStatus(p.t.Context(), "")
			var found []client.FoundImage
			for i := range st.Servers {
				found = append(found, st.Servers[i].Found()...)
			}
			if i := slices.IndexFunc(found, func(f client.FoundImage) bool { return f.UUID == ids[name] }); err == nil && i >= 0 {
				q := client.RecoverRequest{Volume: name, From: found[i].Path}
				if r, err = p.from.operator().Recover(p.t.Context(), q); err != nil && strings.Contains(err.Error(), "--accept-loss") {
					q.AcceptLoss = true
					r, err = p.from.operator().Recover(p.t.Context(), q)
				}
			}
			if err != nil {
				p.logf("%v", err)
			}
			return r.UUID != ""
		})
		p.note("a recovery", name, r.UUID)
		p.from.want(name, "", p.now[name].content)
		p.replace(name, p.now[name].content)
		p.write(name)
	}
}

// settle waits until the archive has all writes, names and removals.
func (p *story) settle() {
	for _, name := range p.names() {
		p.from.awaitArchived(name)
	}
	p.await("the descriptions", func() bool {
		list, err := p.from.operator().Archives(p.t.Context(), client.ArchivePlace{}, "")
		described := 0
		for _, v := range list.Volumes {
			if _, used := p.now[v.Volume]; used && v.Described && v.UUID == p.from.volume(v.Volume).UUID().String() {
				described++
			} else if slices.Contains(p.removed, v.UUID) && v.Removed.IsZero() {
				return false
			}
		}
		return err == nil && described == len(p.now)
	})
	time.Sleep(11 * time.Second) // for the changes of a description that the list does not show
	p.removed = nil
	p.secure()
}

// switchOver loses the first site, and activates the other.
func (p *story) switchOver() {
	planned := p.rand.IntN(3) > 0
	if planned {
		p.settle()
		p.note("a planned switch")
	} else {
		p.act()
		time.Sleep(time.Duration(p.rand.IntN(12)) * time.Second)
		p.note("a disaster")
		p.lose(p.secured)
		p.contested = true
	}
	p.from.killAll()
	p.activate(planned)
	before, earlier := p.now, p.earlier
	p.from, p.to, p.now, p.earlier, p.removed = p.to, p.from, map[string]view{}, map[string][]stamps{}, nil
	for _, name := range p.from.volumeNames() {
		if p.from.volume(name).Standby().IsStandby() {
			continue
		}
		got := p.from.content(name, "")
		p.logf("%s: %s is active with %v, as %v", p.from.name, name, got, p.from.volume(name).UUID())
		if want, existed := before[name]; planned && (!existed || got != want.content) || got != "" && !slices.Contains(earlier[name], got) {
			p.t.Fatalf("the activation opens %v under the name %s; the first site had %v, and before that %v", got, name, before[name].content, earlier[name])
		}
		p.replace(name, got)
	}
	if planned && len(p.now) != len(before) {
		p.t.Fatalf("the activation has succeeded with %v; the first site had %v", p.now, before)
	}
	for _, name := range p.names() {
		if p.rand.IntN(4) > 0 {
			p.write(name)
		}
	}
	if len(p.now) == 0 {
		p.create()
	}
	p.settle()
	p.sight()
}

// activate repeats the command until it succeeds. After a disaster the operator gives up the volumes that it keeps refusing.
func (p *story) activate(planned bool) {
	for try := 1; ; try++ {
		r, err := p.to.operator().Activate(p.t.Context(), client.ActivateRequest{All: true})
		if err == nil && !slices.ContainsFunc(r.Volumes, func(a client.Activation) bool { return a.Failure != "" }) {
			return
		}
		p.logf("the activation fails: %+v, %v", r, err)
		if try == 3 && planned {
			p.t.Fatal("a planned switch is impossible")
		} else if try == 3 {
			p.note("an activation that stays incomplete")
			p.to.must(p.to.operator().Follow(p.t.Context(), client.FollowRequest{Stop: true}))
			return
		}
		time.Sleep(15 * time.Second)
	}
}

// wayBack starts the lost site, and makes it the standby site. The operator removes the volumes that only it had.
func (p *story) wayBack() {
	p.to.startAll()
	time.Sleep(time.Duration(15+p.rand.IntN(45)) * time.Second) // it may send what the archive lacked
	first := map[record.VolumeID]record.Seq{}
	for _, name := range p.to.volumeNames() {
		v := p.to.volume(name)
		first[v.UUID()] = v.State().Committed
	}
	for try := 1; ; try++ {
		r, err := p.to.operator().Follow(p.t.Context(), client.FollowRequest{URL: "memory"})
		p.logf("%s follows: %+v, %v", p.to.name, r.Volumes, err)
		if err == nil && !slices.ContainsFunc(r.Volumes, func(v client.FollowedVolume) bool { return v.Failure != "" }) {
			break
		}
		if try == 5 {
			p.t.Fatal("there is no way back")
		}
		time.Sleep(15 * time.Second)
	}
	for _, srv := range p.to.running()[:1] {
		for _, v := range srv.Volumes() {
			if s := v.Standby(); s == nil || s.Phase != writers.Following {
				p.note("a removal of what only the lost site had", v.Name(), v.UUID())
				p.to.remove(v.Name())
			} else if n := first[v.UUID()]; n != 0 {
				p.fills = append(p.fills, numbers{v.UUID(), n, n + 16})
			}
		}
	}
	time.Sleep(time.Minute) // until the archive knows of those removals
	p.contested = false
	p.sight()
}

// probe restores names to earlier times, and numbers around the fills, at either site.
func (p *story) probe(count int) {
	p.settle()
	for range count {
		s := pick(p, []*site{p.from, p.to})
		then, name := &p.sightings[p.rand.IntN(len(p.sightings))], pick(p, storyNames)
		if len(then.names) > 0 && p.rand.IntN(5) > 0 {
			name = pick(p, slices.Sorted(maps.Keys(then.names)))
		}
		if s.audit(p.ledger, then, name) {
			p.seen["a refused restore"]++
		} else {
			p.seen["a restore to a time"]++
		}
		if len(p.fills) == 0 {
			continue
		}
		run := pick(p, p.fills)
		p.probeNumber(s, run.volume, run.first+record.Seq(p.rand.IntN(int(run.last-run.first)+1)))
	}
}

// probeNumber wants a refusal, or a content that some client could have read.
func (p *story) probeNumber(s *site, volume record.VolumeID, number record.Seq) {
	got, _, err := s.restore(volume.String(), fmt.Sprint(number))
	if err == nil && !p.ever[got] {
		p.t.Fatalf("number %d of %v is restored as %v, which no client has seen", number, volume, got)
	}
	if err != nil && strings.Contains(err.Error(), "is no moment") {
		p.seen["a number that is no moment"]++
	}
}

// volumeNames returns the names of the site's volumes, in order.
func (s *site) volumeNames() (names []string) {
	for _, srv := range s.running() {
		for _, v := range srv.Volumes() {
			names = append(names, v.Name())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *site) remove(name string) {
	s.w.t.Helper()
	s.must(s.operator().Remove(s.w.t.Context(), name, client.RemoveRequest{Disconnect: true, NoMajority: true, AcceptLoss: true}))
}
