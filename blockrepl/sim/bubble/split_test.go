package bubble

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// A split brain: an operator promotes a slave that is cut off, and asserts what is not true. The side of the rightful
// master is always the one to keep, so the ledger stays as it is.

func init() {
	maps.Copy(kinds, map[string]kind{
		"split":   {fault: (*trial).splitBrain, needs: crowded},
		"resolve": {command: (*trial).resolve},
	})
}

// split lasts until the next calm. Meanwhile the volume's client is detached, and only resolve names the volume.
type split struct {
	v             *ledger
	name          string
	winner, loser *machine
	fork          uint64 // of the loser's promotion; 0: that was refused
}

func (z *split) has(v *ledger) bool { return z != nil && z.v == v }

// resolution returns the command that keeps the rightful side, whose master may have changed since the split.
func (t *trial) resolution(z *split) string {
	var newest roster.Roster
	for _, m := range t.awake() {
		if r := rosterAt(m, z.v); newest.Compare(&r) < 0 && !slices.ContainsFunc(r.Forks, func(f roster.Fork) bool { return f.ID == z.fork }) {
			newest, z.winner = r, t.machineOf(r.Master())
		}
	}
	return "volume resolve " + z.name + " --winner " + z.winner.name + " --disconnect"
}

// rosterAt returns the roster that a running server has accepted, or the zero one.
func rosterAt(m *machine, v *ledger) (r roster.Roster) {
	p := m.process()
	p.use(func(context.Context) {
		if own := p.srv.VolumeByID(v.volumeID()); own != nil {
			r = *own.State().Accepted
		}
	})
	return r
}

func (t *trial) splitBrain(s *scene) func() {
	if !t.quiet || s.v == nil || s.v.copies < 2 || !s.v.majority {
		return nil
	}
	resume, ok := t.park(s.v)
	if !ok {
		return nil
	}
	s.at, s.with = "slave", "alone"
	s.m = t.server(s)
	z := &split{v: s.v, name: s.v.name.now[0], winner: t.machineOf(t.leader(s.v).Self), loser: s.m}
	t.release(z.name)
	t.with(func() { t.split, s.v.archived, s.v.promoted = z, nil, true })
	exArchiveAfterSplit.when(t.bucket != nil)
	reconnect := t.cut(s)
	time.Sleep(4 * peerTimeout)
	t.typeLine(z.loser, "volume promote "+z.name+" --old-master-dead --accept-loss", patienceMax)
	if r := rosterAt(z.loser, z.v); r.Master() == z.loser.id && len(r.Forks) > 0 {
		z.fork = r.Forks[len(r.Forks)-1].ID
	}
	t.writeAstray(z)
	reconnect()
	calming := t.calming
	return func() {
		<-calming
		t.endSplit(z)
		t.with(func() {
			t.split = nil
			resume()
		})
	}
}

// writeAstray tries a write on the side that will be given up.
func (t *trial) writeAstray(z *split) {
	e, err := open(t.ctx, t.net.port("stray"), z.loser.process(), client.ExportName{Volume: z.name, Client: "stray"}.String(), 2*peerTimeout)
	if err == nil {
		r := &nbdclient.Request{Cmd: nbdclient.Write, Len: sector, Data: make([]byte, sector)}
		fill(r.Data, locked(t, t.tick))
		err = e.do(r, 2*peerTimeout)
		e.leave()
	}
	t.tracef("a stray client writes at %s: %v", z.loser.name, err)
}

// endSplit resolves until all servers of the volume have one master, and then drops the records that were set aside.
func (t *trial) endSplit(z *split) {
	for began := time.Now(); !t.isUnited(z); time.Sleep(2 * peerTimeout) {
		line := t.resolution(z)
		a, _ := t.typeLine(z.winner, line, patienceMax)
		if a.failure().Loss != "" { // the other side may have a scheduled snapshot, or one that the rightful side has removed
			a, _ = t.typeLine(z.winner, line+" --accept-loss", patienceMax)
		}
		if time.Since(began) > fleetSettleMax {
			t.errorf("the split brain of %s cannot be resolved: %s", z.name, a.stderr)
			return
		}
	}
	var journals []client.JournalInfo
	a, _ := t.typeLine(z.loser, "journal list", patienceMax)
	_ = a.decode(&journals) // another fault may not have ended yet
	for _, j := range journals {
		for _, q := range j.Quarantines {
			t.typeLine(z.loser, "journal drop "+j.Volume+" "+q.ID, patienceMax)
		}
	}
}

func (t *trial) isUnited(z *split) bool {
	var list []replica.Status
	for _, m := range []*machine{z.winner, z.loser} {
		p := m.process()
		if !p.use(func(ctx context.Context) {
			if own := p.srv.VolumeByID(z.v.volumeID()); own != nil {
				status, _ := own.StatusSoon(ctx) // without one it has no epoch
				list = append(list, status)
			}
		}) {
			return false
		}
	}
	lead := t.leader(z.v)
	return lead.Serving && !slices.ContainsFunc(list, func(s replica.Status) bool { return s.Epoch != lead.Epoch || s.State == health.SplitBrain })
}

// resolve ends the split brain. Without one it must do no harm.
func (t *trial) resolve(s *scene) *order {
	if z := t.split; z != nil {
		line := t.resolution(z)
		s.m, s.v = z.winner, z.v
		return &order{line: line}
	}
	return ofVolume(func(t *trial, s *scene, name string) *order {
		if m := t.member(s, true); m != nil {
			s.m, s.v.promoted = m, true
			return &order{line: "volume resolve " + name + " --winner " + m.name}
		}
		return nil
	})(t, s)
}
