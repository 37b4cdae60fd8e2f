package standby_test

import (
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

// TestSitesWithMishaps is TestSites with rot, accepted images, servers that are put back in time, wrong clocks and
// pruning. After each mishap, the archive and the standby must come to hold what the volume holds.
func TestSitesWithMishaps(t *testing.T) {
	playSeeds(t, max(1, *seedCount/2), func(t *testing.T, seed uint64, seen map[string]int) {
		m := new(mishaps)
		w := &world{tune: func(s *site, o *server.Options) {
			ahead := &m.ahead[s.index][o.ID[0]-'a']
			o.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load() - m.slow[s.index].Load())) }
			if seed%3 != 0 {
				o.Archive.Keep = retention.Keep{Age: 10 * time.Minute}
			}
		}}
		w.begin(t, seed, 3, func(w *world) {
			m.play = &play{world: w, from: w.a, to: w.b, size: 9 << 20, seen: seen, taken: map[string]stamps{}, ledger: newLedger(), mishap: m.strike}
			m.run()
		})
	})
}

// mishaps is one seed of TestSitesWithMishaps.
type mishaps struct {
	*play
	ahead  [2][3]atomic.Int64 // the error of each server's clock, by site
	slow   [2]atomic.Int64    // what a standby site's clocks lose during a mishap
	struck int
}

func (m *mishaps) strike() {
	all := []func(){m.skewClocks, m.rotBlock, m.acceptImage, m.acceptStandbysImage, m.putBackSource, m.putBackStandby}
	m.struck++
	if m.struck%2 == 0 {
		m.note("slow clocks at the standby")
		m.slow[m.to.index].Store(int64(10 * time.Minute))
		defer m.slow[m.to.index].Store(0)
	}
	all[m.rand.IntN(len(all))]()
	m.calm()
	if !m.lossy { // the source learns of lost objects only by its audit
		m.from.awaitArchived(disk)
		m.from.wantRestored(m.from.volume(disk).UUID().String(), "", m.now())
	}
	m.to.awaitSameRecord(m.from, disk)
	m.checkStandby()
	m.watchProofs()
	m.had = 0
}

// checkStandby reads the standby at a time when its follower does not write.
func (m *mishaps) checkStandby() {
	m.checkSnapshots(true)
	m.to.awaitSameRecord(m.from, disk)
	m.to.want(disk, "", m.now())
}

// skewClocks sets a site's clocks up to 20 seconds ahead, and one of them by minutes. The clocks may thereby step back.
// Those of a source are never slow, because the ledger could not judge a restore to a time then.
func (m *mishaps) skewClocks() {
	m.note("wrong clocks")
	clocks := &m.ahead[m.rand.IntN(2)]
	all := m.rand.Int64N(int64(20 * time.Second))
	for i := range clocks {
		clocks[i].Store(all)
	}
	clocks[m.rand.IntN(len(clocks))].Add(m.rand.Int64N(int64(30 * time.Minute)))
	m.write()
}

// rotBlock lets a base read a block that has rotted, and then scrubs.
func (m *mishaps) rotBlock() {
	unnoticed := m.rand.IntN(3) > 0
	m.note(map[bool]string{true: "rot without checksums", false: "rot"}[unnoticed])
	m.stamp++
	slot := m.rand.IntN(int(m.size / slotApart))
	m.change(m.now().with(slot, m.stamp), func() { m.from.put(disk, m.stamp, slot) })
	m.from.rot(disk, slot, unnoticed)
	time.Sleep(5 * time.Minute)
	m.from.scrub(disk)
	if unnoticed {
		m.rotted++
		m.calm()
		time.Sleep(5 * time.Second) // every copy declares the break
		m.to.awaitComparedAfter(disk, m.from.volume(disk).LastBreak())
	}
}

func (m *mishaps) acceptImage() {
	m.note("an accepted image")
	m.forgetSnapshots()
	m.stamp++
	after := m.number()
	content := m.from.acceptImage(disk, m.stamp)
	m.states = append(m.states, state{content, after, m.number()})
	m.ledger.see(disk, content)
	m.write()
}

func (m *mishaps) acceptStandbysImage() {
	m.note("an accepted image of the standby")
	m.forgetSnapshots()
	m.calm()
	m.to.awaitSameRecord(m.from, disk)
	m.stamp++
	m.to.acceptImage(disk, m.stamp)
}

// forgetSnapshots removes the source's snapshots, and stops requiring any that exist, because a server drops the
// snapshots of a changed image. Those that remain must still have the right content.
func (m *mishaps) forgetSnapshots() {
	for len(m.kept) > 0 {
		m.removeSnapshot()
	}
	for _, s := range []*site{m.from, m.to} {
		m.spoiled = slices.AppendSeq(m.spoiled, maps.Keys(s.snapshots(disk)))
	}
	m.spoiled = slices.AppendSeq(m.spoiled, maps.Keys(m.taken))
}

func (m *mishaps) putBackSource() {
	m.note("the source is put back")
	m.consistent()
	states, kept := slices.Clone(m.states), slices.Clone(m.kept)
	putBack := m.from.saveMachines()
	m.liveOn(m.from)
	putBack()
	m.states, m.kept = states, kept
	m.ledger.see(disk, m.now())
	m.checkFork()
	m.liveOn(m.from)
}

// checkFork checks rule F4 at the other site, which cannot ask the source's master: once the source has reported a fork or
// a current backup, a restore lists the branches, or gives the source's present content.
func (m *mishaps) checkFork() {
	if m.lossy {
		return
	}
	m.calm()
	m.write()
	v := m.from.volume(disk)
	number := uint64(v.State().Committed)
	m.await("the source's branch in the archive", func() bool {
		return slices.ContainsFunc(m.from.running(), func(s *server.Server) bool {
			st := s.Volume(disk).Archived()
			return st != nil && (st.Forked || st.Has(number))
		})
	})
	got, _, err := m.to.restore(v.UUID().String(), "")
	if client.CauseOf(err) == client.CauseAmbiguous && branchHint.MatchString(err.Error()) {
		m.seen["a restore lists branches"]++
	} else if err != nil || got != m.now() {
		m.t.Fatalf("the other site restores %v, %v; want %v, or the branches", got, err, m.now())
	}
}

func (m *mishaps) putBackStandby() {
	m.note("the standby is put back")
	m.to.awaitHealthy(disk)
	putBack := m.to.saveMachines()
	m.liveOn(m.to)
	putBack()
}

// liveOn writes, takes snapshots and restarts a site, sometimes for long enough to get a base.
func (m *mishaps) liveOn(s *site) {
	for range 1 + m.rand.IntN(3) {
		m.write()
		switch m.rand.IntN(4) {
		case 0:
			m.takeSnapshot()
		case 1:
			s.killAll()
			s.awaitHealthy(disk)
		}
		time.Sleep(time.Duration(m.rand.IntN(150)) * time.Second)
	}
}

// differences returns all that the proofs of a volume's backup, or of a standby, have found.
func (s *site) differences(name string) (list []client.Difference) {
	v := s.leader(name)
	if v == nil {
		return nil
	}
	st := servertest.StatusOf(v)
	if st.Archive != nil && st.Archive.Proof != nil {
		list = st.Archive.Proof.Differences
	}
	if st.Standby != nil && st.Standby.Proof != nil {
		list = slices.Concat(list, st.Standby.Proof.Differences)
	}
	return list
}

// watchProofs fails if a proof has found a difference that no mishap explains. The proofs mend what they find, and would
// otherwise hide its cause from the simulator. A rotted block explains one differing range.
func (p *play) watchProofs() {
	for _, s := range []*site{p.from, p.to} {
		for _, d := range s.differences(disk) {
			if d.Bytes > p.rotted*sums.RangeBytes {
				p.t.Fatalf("site %s has found a difference that nothing explains: %v", s.name, d)
			}
			p.seen["exemption rot-in-a-base"]++
		}
	}
}
