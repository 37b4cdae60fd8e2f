package bubble

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// The faults that destroy durable bytes. Each strikes only if `status` calls the volumes healthy, and spares one copy
// of each until the next calm. So nothing may be lost.

// silentFaults keep no copy from answering.
var silentFaults = []string{"rot", "doom", "clock", "archive", "tight"}

// wideFaults may strike other machines than the one that their action names.
var wideFaults = []string{"blackout", "noise", "split", "orphan", "move-disks", "restart", "gateway", "unlink"}

// linkFaults cut their machine off from others.
var linkFaults = []string{"isolate", "cut-in", "reset", "freeze"}

func init() {
	maps.Copy(kinds, map[string]kind{
		"rot":      {fault: (*trial).rot, variants: []string{"flip", "flip", "lost-write", "misplaced-write", "cold"}, needs: inMemory},
		"doom":     {fault: (*trial).doom, needs: inMemory},
		"rot-file": {fault: owning((*trial).rotFile), variants: []string{"journal", "sums"}, needs: inMemory},
		"empty":    {fault: owning((*trial).empty), needs: inMemory},
		"in-turn":  {wait: (*trial).emptyInTurn, needs: inMemory},
		"lose":     {fault: owning((*trial).lose)},
		"new-disk": {fault: owning((*trial).replaceDrive), variants: []string{"blank", "older", "older", "no-store"}, needs: hasDrives},
	})
}

// harm is the damage to a volume since the last calm.
type harm struct {
	spared   *machine
	unsummed map[*machine]bool // true: its sums are damaged, so its image must not be; false: the reverse
	rotten   map[int]bool      // blocks
	doomed   map[int]bool      // blocks that are destroyed on all copies
	rewrites bool              // the client is to write those again
}

func (h *harm) isHarmed() bool { return h.spared != nil || h.isDoomed() }
func (h *harm) isDoomed() bool { return len(h.doomed) > 0 }

// mayFail reports whether a read may get an error. A rotten block may, if a fault has kept the good copy away, or that
// copy is not in the in-sync set of a serving master.
func (t *trial) mayFail(v *ledger, lo, n int) bool {
	var doomed, rotten, away bool
	var spared *machine
	t.with(func() {
		for block := lo / blockSectors; block*blockSectors < lo+n; block++ {
			doomed, rotten = doomed || v.doomed[block], rotten || v.rotten[block]
		}
		rotten = rotten && len(t.troubles) > 0
		spared, away = v.spared, slices.ContainsFunc(t.troubles, v.keepsGoodCopyAway)
	})
	isSpared := func(s roster.Server) bool { return spared != nil && s.ID.String() == spared.name }
	return exDoomedBlock.when(doomed) || exRotDuringFault.when(rotten && (away || !slices.ContainsFunc(t.leader(v).Config.InSync, isSpared)))
}

// keepsGoodCopyAway reports whether a fault may have struck the spared copy, or cut a damaged copy off from it. If the
// spared copy is damaged too, the other damaged copies have its good blocks.
func (h *harm) keepsGoodCopyAway(s *scene) bool {
	_, damaged := h.unsummed[s.m]
	_, mutual := h.unsummed[h.spared]
	wide := slices.Contains(wideFaults, s.do) || s.do == "isolate" && s.with == "pair"
	return wide || s.m == h.spared || damaged && (mutual || slices.Contains(linkFaults, s.do))
}

func (h *harm) toRewrite() (block int, ok bool) {
	if !h.rewrites || !h.isDoomed() {
		return 0, false
	}
	return slices.Min(slices.Collect(maps.Keys(h.doomed))), true
}

func (h *harm) rewritten(lo, n int) {
	if lo%blockSectors == 0 && n >= blockSectors {
		delete(h.doomed, lo/blockSectors)
	}
}

// mayHarm reports whether m may lose its copies of the volumes, and if so chooses a copy of each that is spared.
func (t *trial) mayHarm(m *machine, volumes []*ledger) bool {
	t.awaitOrders()
	status, ok := t.poll()
	if !ok || locked(t, t.doubts) || t.lost != nil && !t.isRetired(status) {
		return false
	}
	spared := map[*ledger]*machine{}
	for _, listed := range status.ClusterVolumes {
		v := locked(t, func() *ledger { return t.ledgerOf(listed.UUID) })
		if v == nil || listed.State != client.StateHealthy || listed.Move != nil {
			return false
		}
		if !slices.Contains(volumes, v) {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(listed.InSync), func(name string) bool { return name == m.name })
		was := locked(t, func() *machine { return v.spared })
		if len(others) == 0 || was != nil && !slices.Contains(others, was.name) || locked(t, v.isDoomed) {
			return false
		}
		spared[v] = was
		if was == nil {
			spared[v] = t.host(others[0])
		}
	}
	t.with(func() {
		for _, v := range volumes {
			v.spared = spared[v]
		}
	})
	return true
}

// hasAllSnapshots reports whether every copy has every snapshot.
func (t *trial) hasAllSnapshots(v *client.ClusterVolume) bool {
	list, err := t.snapshotsOf(v)
	return err == nil && len(list.Missing)+len(list.Damaged) == 0 && !slices.ContainsFunc(list.Snapshots, func(b client.Snapshot) bool {
		return !b.Automatic && len(b.Servers) < len(v.InSync)
	})
}

// mayWipe is mayHarm for all that m stores. A removed volume may have had its only copy there.
func (t *trial) mayWipe(m *machine) bool {
	if t.wiped {
		return false
	}
	t.awaitOrders() // one may add a volume
	if !t.mayHarm(m, t.living()) {
		return false
	}
	t.wiped, t.everWiped = true, true
	t.with(func() {
		for _, v := range t.ledgers {
			v.expired = v.expired || v.state.is(absent)
		}
	})
	return true
}

// file is a file on one of a machine's file systems.
type file struct {
	fs   vfs.FS
	path string
}

func (f file) read(off int64, n int) []byte {
	b := make([]byte, n)
	if open, err := f.fs.Open(f.path); err == nil {
		_, _ = open.ReadAt(b, off) // it is zero past its end
		open.Close()
	}
	return b
}

func (w *world) overwrite(f file, off int64, b []byte) {
	open, err := f.fs.OpenReadWrite(f.path, vfs.WriteCategoryUnspecified)
	if err != nil {
		w.fatalf("%v", err)
	}
	defer open.Close()
	if _, err := open.WriteAt(b, off); err != nil {
		w.fatalf("%v", err)
	}
	w.tracef("%d bytes of %s are damaged at %d", len(b), f.path, off)
}

func (t *trial) flip(s *scene, f file, off int64) {
	t.overwrite(f, off, []byte{f.read(off, 1)[0] + 1 + byte(s.rng.IntN(100))})
}

// imageOf returns the image of a volume on a machine that runs, and its drive. The file system is nil if there is none.
func (t *trial) imageOf(m *machine, v *ledger) (f file, disk string) {
	p := m.process()
	if v == nil || p == nil || p.paused.Load() != nil {
		return f, ""
	}
	p.use(func(context.Context) {
		if own := p.srv.VolumeByID(v.volumeID()); own != nil && own.State().HasCopy {
			f.fs, _ = t.storage(p)
			f.path = own.Local().Image
		}
	})
	if f.fs == nil || m.drives == nil {
		return f, ""
	}
	if target, err := m.drives.Host(smallFiles{p.disk}).Readlink(f.path); err == nil {
		f.path = target
	}
	return m.drives.locate(f.path)
}

// locate returns the file at a path of the machine, and its drive. The file system is nil if it lies on none.
func (d *drives) locate(name string) (f file, disk string) {
	for _, disk := range append(d.all(), logDrive) {
		if rest, ok := strings.CutPrefix(name, mountOf(disk)); ok {
			return file{d.At(mountOf(disk)).Files().FS, rest}, disk
		}
	}
	return file{}, ""
}

// marks notes whether the sums or the image of a copy are damaged, and reports false if the other already is.
func (h *harm) marks(m *machine, sums bool) bool {
	if was, ok := h.unsummed[m]; ok {
		return was == sums
	}
	if h.unsummed == nil {
		h.unsummed, h.rotten = map[*machine]bool{}, map[int]bool{}
	}
	h.unsummed[m] = sums
	return true
}

// rot damages blocks of an image. A write that a disk has lost leaves an older content, here zeroes.
func (t *trial) rot(s *scene) func() {
	if s.with == "other-blocks" {
		return t.rotOtherBlocks(s)
	}
	if f, _ := t.imageOf(s.m, s.v); f.fs == nil || !t.mayHarm(s.m, []*ledger{s.v}) {
		return nil
	}
	f, _ := t.imageOf(s.m, s.v)
	if f.fs == nil || !locked(t, func() bool { return s.v.marks(s.m, false) }) {
		return nil
	}
	t.with(func() {
		if !slices.Contains(s.v.rotted, s.m) {
			s.v.rotted = append(s.v.rotted, s.m)
		}
	})
	for range 1 + s.rng.IntN(3) {
		block := s.rng.IntN(t.sectors() / blockSectors)
		if s.with == "cold" {
			block = t.hotBlocks()
		}
		t.with(func() { s.v.rotten[block] = true })
		switch off := int64(block * image.BlockBytes); s.with {
		case "lost-write":
			t.overwrite(f, off, make([]byte, image.BlockBytes))
		case "misplaced-write":
			t.overwrite(f, off, f.read((off+3*image.BlockBytes)%int64(t.sectors()*sector), image.BlockBytes))
		default:
			t.flip(s, f, off+s.rng.Int64N(image.BlockBytes))
		}
	}
	return func() {}
}

// doom destroys one block on all copies of a volume that has no past. Reads of it may fail until it is written again.
func (t *trial) doom(s *scene) func() {
	if !t.quiet || s.v == nil || t.bucket != nil || len(s.v.snapshots) > 0 || s.v.history {
		return nil
	}
	resume, ok := t.park(s.v)
	if !ok {
		return nil
	}
	defer t.with(resume)
	time.Sleep(peerTimeout) // all copies apply the last write
	block := s.rng.IntN(t.sectors() / blockSectors)
	t.with(func() { s.v.doomed = map[int]bool{block: true} })
	for _, m := range t.holders() {
		if f, _ := t.imageOf(m, s.v); f.fs != nil {
			t.flip(s, f, int64(block*image.BlockBytes+s.rng.IntN(image.BlockBytes)))
		}
	}
	return func() {}
}

// rotFile damages a byte near the end of a server's journal, or of its checksums, while it is off.
func (t *trial) rotFile(s *scene) func() {
	m, sums := s.m, s.with == "sums"
	if m.i >= t.servers || !t.mayWipe(m) {
		return nil
	}
	for _, v := range t.living() {
		if sums && !locked(t, func() bool { return v.marks(m, true) }) {
			return nil
		}
	}
	st := t.storeOf(m, s.v)
	m.crash(s.kept())
	mem, dir, onDrive := vfs.FS(m.mem), path.Join(dataDir, s.with), st != nil && !st.IsData() && (sums || s.n%3 > 0)
	if onDrive {
		f, _ := m.drives.locate(map[bool]string{true: path.Join(st.Dir, s.with), false: st.LogDir}[sums])
		mem, dir = f.fs, f.path
	}
	names, _ := mem.List(dir)
	names = slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(name string) bool { return !sums && !strings.HasSuffix(name, ".log") })
	if len(names) > 0 {
		f := file{mem, path.Join(dir, names[s.rng.IntN(len(names))])}
		if size := usedBytes(mem, f.path); size > 0 {
			t.flip(s, f, size-1-s.rng.Int64N(min(size, 8192)))
		}
	}
	return func() {
		if m.boot() != nil { // the journal is refused, so the server gets new disks
			t.wipe(m)
			t.revive(m)
		} else if onDrive && !t.eventually(5*peerTimeout, func() bool { return m.process().srv.Host().Stores.OnDisk(st.Disk) != nil }) {
			m.crash(100)
			t.insertBlank(m, st.Disk)
			t.revive(m)
		}
	}
}

func (t *trial) wipe(m *machine) {
	m.forgets(vfs.NewCrashableMem())
	if m.drives != nil {
		for _, disk := range m.drives.all() {
			m.drives.Mount(mountOf(disk), diskstest.NewDrive(driveBytes).Crashable())
		}
	}
}

// empty replaces a server by a machine without data. One that has no part in any volume may go at any time.
func (t *trial) empty(s *scene) func() {
	t.awaitOrders()
	p := s.m.process()
	if idle := len(p.srv.Volumes())+len(p.images()) == 0; t.wiped || !idle && !t.mayWipe(s.m) {
		return nil
	}
	t.wiped, t.everWiped = true, true
	s.m.crash(100)
	t.wipe(s.m)
	t.forgetDrains(s.m)
	return func() { t.revive(s.m) }
}

// slowPages is how long no page of a snapshot arrives after emptyInTurn has emptied a server.
const slowPages = 20 * time.Second

// emptyInTurn replaces every server by a machine without data, each as soon as `status` calls the volumes healthy. The
// snapshots arrive long after the images.
func (t *trial) emptyInTurn(s *scene) {
	t.vigil()
	for _, s.m = range t.holders() {
		t.insist(t.unsettled)
		t.wiped = false
		t.with(func() {
			for _, v := range t.ledgers {
				v.spared = nil
			}
		})
		for _, m := range t.awake() {
			delayPages(m, time.Now().Add(slowPages))
		}
		t.strike(kinds["empty"], &scene{action: action{do: "empty", lasts: peerTimeout}, m: s.m, v: s.v, rng: s.rng})
		t.endFaults()
	}
	t.quiet = false
	t.since += t.servers
}

// delayPages holds back the pages of snapshots that m sends.
func delayPages(m *machine, until time.Time) {
	m.process().srv.Intercept(func(ctx context.Context, c relay.Call, serve func() error) error {
		if c.Path == transfer.PageRoute.Path && !clock.Sleep(ctx, time.Until(until)) {
			return ctx.Err()
		}
		return serve()
	})
}

// forgetDrains allows a server that has lost its disks to forget that it was drained.
func (t *trial) forgetDrains(m *machine) {
	t.with(func() {
		for what, f := range t.draining {
			if exForgottenDrain.when(what[:1] == m.name) {
				f.change(absent)(unknown)
			}
		}
	})
}

// replaceDrive takes what one drive has stored, while its server is off: all of it, the last seconds, or only its journals.
func (t *trial) replaceDrive(s *scene) func() {
	if s.m.drives == nil || !t.mayWipe(s.m) {
		return nil
	}
	disk := t.driveOf(s.m, s)
	t.tracef("the drive is %s", disk)
	switch s.with {
	case "older":
		t.putBack(s, disk)
	case "no-store":
		t.deleteStore(s, disk)
	default:
		t.cutPower(s)
		t.insertBlank(s.m, disk)
	}
	return func() { t.revive(s.m) }
}

func (t *trial) insertBlank(m *machine, disk string) {
	blank := diskstest.NewDrive(driveBytes).Crashable()
	if err := touch(blank, "/blockrepl-replace"); err != nil {
		t.errorf("%v", err)
	}
	m.drives.Mount(mountOf(disk), blank)
	t.forgetDrains(m)
}

// touch creates a file that the manual asks for.
func touch(d *diskstest.Drive, marker string) error {
	f, err := d.Files().Create(marker)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), d.Files().SyncDir("/"))
}

// lose switches a server off for good, if each volume has a spare.
func (t *trial) lose(s *scene) func() {
	needed := func(v *ledger) bool { return v.ssd || v.size == nil || v.most >= t.servers || v.copies < 2 }
	if t.lost != nil || t.retiring != nil || t.servers < 4 || s.m.i >= t.servers {
		return nil
	}
	t.awaitOrders() // one may add a volume without a spare
	if slices.ContainsFunc(t.living(), needed) || !t.mayWipe(s.m) {
		return nil
	}
	s.m.crash(0)
	t.lost = s.m
	return func() {}
}

// roster returns the roster of the volume's master, or nil.
func (t *trial) roster(v *ledger) *roster.Roster {
	if status := t.leader(v); status.Serving {
		return &status.Config.Roster
	}
	return nil
}
