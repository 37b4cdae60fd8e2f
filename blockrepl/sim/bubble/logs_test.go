package bubble

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The stores on the drives, which hold the copies' logs and snapshots: their faults, motifs and oracles.

const (
	// inMove is the manner of a fault that starts a move between the stores of its server, and strikes at one of its calls.
	inMove = "in-move"
	// inLogMove is like inMove, for a log that lies in the data directory, as after release 0.5.0, and moves unasked.
	inLogMove = "in-log-move"
	// moveCalls is about how many calls of a move change a drive, and logMoveCalls how many of those move the log.
	moveCalls, logMoveCalls = 100, 45
	// spillBytes make a named snapshot large. They lie behind the part of a volume that its client verifies.
	spillOff, spillBytes = 1 << 19, journalReserve / 8
)

func init() {
	small := func(s *setup) bool { return hasDrives(s) && !s.large }
	kinds["spill"] = kind{wait: func(t *trial, s *scene) { t.writeNoise(s, spillOff, spillBytes) }, needs: small}
	kinds["reclaim"] = kind{wait: (*trial).checkReclaiming, variants: []string{"scarce", "fill"}, needs: small}
}

// arrangeLogs puts the logs of some clusters elsewhere than beside their images.
func (d *dealer) arrangeLogs() {
	d.fast = d.drives > 0 && d.seed%4 == 3
}

func clusterWithStores(d *dealer) {
	d.size(3+d.IntN(2), 0, 2+d.IntN(2)).create("3", "2", d.oneOf("2", "history"))
	d.arrangeLogs()
}

// troubledMove strikes in the middle of the move of a copy that has a snapshot.
func troubledMove(d *dealer) {
	d.add(action{do: "snapshot"})
	d.add(action{do: "calm"})
	a := action{do: d.oneOf("crash", "drive", "drive", "new-disk", "move-disks", "reinstall"), how: inMove, at: d.oneOf("master", "slave"), lasts: d.about(6 * time.Second)}
	if a.do == "drive" {
		a.with = d.oneOf("fail", "fail", "hang", "hang-all", "fill")
	}
	if d.seed%3 == 2 {
		a.how = inLogMove
	}
	d.add(a)
	d.add(action{do: "calm", after: a.lasts})
}

// crowdedDrive gives two volumes large snapshots, and takes the free space of the second one's drive.
func crowdedDrive(d *dealer) {
	d.add(action{do: "calm"})
	for range 2 {
		d.volume++
		d.add(action{do: "spill"})
		d.add(action{do: "snapshot", with: "plain"})
		d.add(action{do: "spill"})
	}
	d.add(action{do: "calm"})
	d.add(action{do: "reclaim", at: d.oneOf("master", "slave")})
	d.add(action{do: "calm"})
}

// storeOf returns the store of a volume's copy on a machine that runs, or nil.
func (t *trial) storeOf(m *machine, v *ledger) (st *stores.Store) {
	if f, _ := t.imageOf(m, v); f.fs == nil {
		return nil
	}
	p := m.process()
	p.use(func(context.Context) {
		if own := p.srv.VolumeByID(v.volumeID()); own != nil {
			st = own.Store()
		}
	})
	return st
}

// drivesOf returns the disks of the image and of the store of a volume's copy on m, or nil.
func (t *trial) drivesOf(m *machine, v *ledger) []string {
	_, disk := t.imageOf(m, v)
	if st := t.storeOf(m, v); st != nil {
		return []string{disk, st.Disk}
	}
	return nil
}

// duringMove calls strike once, which must not wait. In the manners of a move, it first starts one on the scene's server, and
// strikes at one of that move's calls, or after it. Before the move it calls begins with the disk that is drained, or "".
func (t *trial) duringMove(s *scene, begins func(drained string), strike func()) {
	strike = sync.OnceFunc(strike)
	defer strike()
	d := s.m.drives
	if !s.strikesMove() || d == nil {
		return
	}
	t.awaitOrders()
	at := 1 + s.rng.Int64N(moveCalls)
	if s.how == inLogMove {
		at = 1 + at%logMoveCalls
	}
	// A journal calls its drive from goroutines of its own, so only the server's log shows that a log's move has begun.
	const logMoves = "moving a copy's log"
	earlier := t.logged(s.m.name, logMoves)
	var seen atomic.Int64
	d.onChange.Store(new(func(*process) {
		moves := seen.Load() > 0 || calledFrom(diskMover) || t.logged(s.m.name, logMoves) > earlier
		if moves && seen.Add(1) == at {
			t.tracef("the fault strikes at call %d of the move", at)
			strike()
		}
	}))
	defer d.onChange.Store(nil)
	if s.how == inLogMove {
		t.keepLogInDataDir(s)
		begins("")
		t.eventually(3*peerTimeout, func() bool { return seen.Load() >= at })
		return
	}
	drained := d.names[s.rng.IntN(len(d.names))]
	o := t.drains("disk", s.m.name+"/"+drained)
	begins(drained)
	t.attempt(&scene{action: action{do: "disk-drain"}, m: s.m}, o, 2*peerTimeout)
	t.eventually(peerTimeout, func() bool { return seen.Load() >= at })
}

func (a action) strikesMove() bool { return a.how == inMove || a.how == inLogMove }

// keepLogInDataDir gives the scene's copy the layout of release 0.5.0, unless an earlier fault prevents that.
func (t *trial) keepLogInDataDir(s *scene) {
	if t.storeOf(s.m, s.v) == nil {
		return
	}
	p := s.m.process()
	p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, peerTimeout)
		defer cancel()
		err := p.srv.Storage().MoveLog(ctx, s.v.volumeID(), disks.Data, relocate.Progress{Written: new(atomic.Int64)})
		t.tracef("a log on %s is put into the data directory: %v", s.m.name, err)
	})
}

// cutPower switches the scene's server off.
func (t *trial) cutPower(s *scene) {
	p, keep := s.m.process(), s.kept()
	t.duringMove(s, func(string) {}, func() { p.die(keep, keep < 100) })
	p.bury()
}

// putBack switches the scene's server off, and gives a drive the content that it had a few seconds earlier.
func (t *trial) putBack(s *scene, disk string) {
	if s.m.drives.fast && disk == slowDrive && s.n%2 == 1 {
		disk = logDrive
	}
	old := s.m.drives.At(mountOf(disk)).Synced()
	if s.rng.IntN(2) == 0 { // so that the drive also lacks votes
		t.revive(s.m)
	}
	time.Sleep(peerTimeout + time.Duration(s.rng.Int64N(int64(4*peerTimeout))))
	t.cutPower(s)
	s.m.drives.Mount(mountOf(disk), old)
	t.forgetDrains(s.m)
}

// deleteStore switches the scene's server off, and deletes the journals of a drive as `status` advises for lost ones.
func (t *trial) deleteStore(s *scene, disk string) {
	st := s.m.process().srv.Host().Stores.OnDisk(disk)
	t.cutPower(s)
	if st == nil {
		return
	}
	for _, name := range []string{st.LogDir, path.Join(st.Dir, "store.json")} {
		f, on := s.m.drives.locate(name)
		if err := errors.Join(f.fs.RemoveAll(f.path), s.m.drives.At(mountOf(on)).Files().SyncDir(path.Dir(f.path))); err != nil {
			t.fatalf("%v", err)
		}
	}
}

// reclaimMax is longer than a store takes to free its space.
const reclaimMax = 20 * time.Second

// checkReclaiming takes the free space of the drive with a volume's snapshots. No store of the server may give up a named
// snapshot.
func (t *trial) checkReclaiming(s *scene) {
	st := t.storeOf(s.m, s.v)
	if !t.quiet || st == nil || st.IsData() {
		return
	}
	large := func(v *ledger) []string {
		names, err := t.largeSnapshots(s.m, v)
		hasLeft := func() bool { return t.storeOf(s.m, v) != st }
		// The lack of space explains only that the copy leaves the drive.
		if err != nil && (t.quiet || v != s.v || !t.eventually(peerTimeout, hasLeft)) {
			t.errorf("%s does not list the snapshots of %s: %v", s.m.name, locked(t, v.id), err)
		}
		return names
	}
	before := map[*ledger][]string{}
	for _, v := range t.living() {
		if other := t.storeOf(s.m, v); v == s.v || other != nil && other != st {
			before[v] = large(v)
		}
	}
	t.quiet = false
	drive := s.m.drives.At(mountOf(st.Disk))
	t.breakDrive(s.m, drive, s.with)
	defer drive.Repair()
	t.tracef("%s/%s lacks space, and has the large snapshots %v", s.m.name, st.Disk, before[s.v])
	time.Sleep(reclaimMax)
	for _, v := range t.living() {
		if len(before[v]) > 0 && len(large(v)) < len(before[v]) && (v != s.v || t.storeOf(s.m, v) == st) {
			t.errorf("%s has lost one of the snapshots %v on %s, because a disk lacks space", locked(t, v.id), before[v], s.m.name)
		}
	}
}

// largeSnapshots returns the named snapshots of a volume that m has, and that a spill has enlarged.
func (t *trial) largeSnapshots(m *machine, v *ledger) (names []string, _ error) {
	ctx, cancel := context.WithTimeout(t.ctx, commandTimeout)
	defer cancel()
	list, err := m.admin().ByID(v.uuid).Snapshots(ctx, locked(t, func() string { return v.name.now[0] }))
	for _, b := range list.Snapshots {
		if !b.Automatic && b.UsedBytes >= spillBytes && slices.Contains(b.Servers, m.name) {
			names = append(names, b.Name)
		}
	}
	return names, err
}

// auditLogs objects unless the log of each copy lies beside its image. Only a found image may keep it from there.
// The operator discards a reported log that is in the way.
func (t *trial) auditLogs(*client.ClusterStatus) string {
	for _, m := range t.awake() {
		for _, v := range t.living() {
			if on := t.drivesOf(m, v); on != nil && on[0] != on[1] && !exLogOfFoundImage.when(m.hasFound(v, on[0])) {
				t.discardLog(m, v, on[0])
				return fmt.Sprintf("%s has the image of %s on %s, and its log on %s", m.name, locked(t, v.id), on[0], on[1])
			}
		}
	}
	return ""
}

// discardLog follows the advice of the finding log-found, if a disk has an unexplained log of the volume.
func (t *trial) discardLog(m *machine, v *ledger, disk string) {
	st := m.process().srv.Host().Stores.OnDisk(disk)
	if st == nil || !slices.Contains(st.Unexplained(), v.volumeID()) {
		return
	}
	ctx, cancel := context.WithTimeout(t.ctx, commandTimeout)
	defer cancel()
	_, err := m.admin().DiscardImage(ctx, client.DiscardRequest{Path: st.LogName(v.volumeID()), AcceptLoss: true})
	t.tracef("the operator discards a log on %s/%s: %v", m.name, disk, err)
}

func (m *machine) hasFound(v *ledger, disk string) bool {
	return slices.ContainsFunc(m.process().srv.Disks().Found(), func(f disks.Found) bool {
		return f.Disk == disk && (f.Volume == v.volumeID() || f.RecoveredAs == v.volumeID())
	})
}

// strayLog objects if a log that no anchor names would stay on a drive for ever, although the operator discards those that
// are reported. The process must have no found image.
func strayLog(p *process) string {
	set := p.srv.Host().Stores
	set.SweepAhead(stores.UnexplainedKept)
	for _, st := range set.All()[1:] {
		used, err := set.Residents(st)
		for _, id := range st.Unexplained() {
			err = errors.Join(err, set.Discard(st, id))
		}
		for _, id := range used {
			used = append(used, datadir.SnapshotLogID(id), datadir.FetchedID(id))
		}
		for _, j := range st.Journals() {
			ids, listErr := j.Volumes()
			ids = slices.DeleteFunc(ids, func(id record.VolumeID) bool { return slices.Contains(used, id) })
			if err = errors.Join(err, listErr); err != nil || len(ids) > 0 {
				return fmt.Sprintf("%s/%s has logs of no copy: %v, %v", p.m.name, st.Disk, ids, err)
			}
		}
	}
	return ""
}
