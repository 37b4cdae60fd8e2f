package bubble

import (
	"context"
	"fmt"
	"maps"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
)

// The faults in which a server loses its data directory, and its drives survive.

func init() {
	maps.Copy(kinds, map[string]kind{
		"reinstall":  {fault: owning((*trial).reinstall), needs: hasDrives},
		"move-disks": {fault: owning((*trial).moveDrives), variants: []string{"all", "one"}, needs: hasDrives},
	})
}

// reinstall gives a server a new system disk. An image may rot meanwhile, so only a comparison makes it right.
func (t *trial) reinstall(s *scene) func() {
	if s.m.drives == nil || !t.mayWipe(s.m) {
		return nil
	}
	t.loseSystemDisk(s)
	return func() { t.revive(s.m) }
}

func (t *trial) loseSystemDisk(s *scene) {
	rots, rotsOn := t.imageOf(s.m, s.v)
	t.cutPower(s)
	s.m.forgets(vfs.NewCrashableMem())
	t.forgetDrains(s.m)
	if rotsOn == "" {
		return
	}
	if drive := s.m.drives.At(mountOf(rotsOn)); drive.Images()[rots.path] > 0 {
		t.flip(s, file{drive.Files().FS, rots.path}, s.rng.Int64N(int64(t.sectors()*sector)))
	}
}

// moveDrives puts the drives of a server into another one, beside that one's own. The first returns with blank disks.
// If only one drive moves, the first server keeps the others, and its data directory.
func (t *trial) moveDrives(s *scene) func() {
	to := t.holders()[(s.m.i+1+s.rng.IntN(t.servers-1))%t.servers]
	if s.m.drives == nil || s.m.drives.fast || to == t.lost || to.drives == nil || to.drives.moved.Load() != nil {
		return nil
	}
	free := t.own(to, busyMax)
	if free == nil {
		return nil
	}
	defer free()
	if !t.mayWipe(s.m) {
		return nil
	}
	leaving := s.m.drives.all()
	if s.with == "one" {
		leaving = []string{t.driveOf(s.m, s)}
		t.cutPower(s)
	} else {
		t.loseSystemDisk(s)
	}
	to.crash(s.kept())
	var names []string
	for _, disk := range leaving {
		drive, name := s.m.drives.At(mountOf(disk)), s.m.name+disk
		s.m.drives.Mount(mountOf(disk), diskstest.NewDrive(driveBytes).Crashable())
		if s.with == "one" {
			t.insertBlank(s.m, disk)
		}
		if err := touch(drive, "/blockrepl-adopt"); err != nil {
			t.fatalf("%v", err)
		}
		to.drives.Mount(mountOf(name), drive)
		names = append(names, name)
	}
	to.drives.moved.Store(&names)
	t.tracef("the drives %v of %s are in %s now", leaving, s.m.name, to.name)
	t.revive(to)
	return func() { t.revive(s.m) }
}

// clearFound deletes the found images of a process as an operator would, and objects if the one of a healthy volume is
// called needed.
func (f *fleet) clearFound(p *process) (objection string) {
	p.use(func(ctx context.Context) {
		for _, im := range p.srv.Storage().Found() {
			q := client.DiscardRequest{Path: im.Path, AcceptLoss: im.Fate != client.FateLiving}
			if _, err := p.srv.Storage().DiscardFound(ctx, q); err != nil {
				objection = fmt.Sprintf("%s keeps a found image: %v", p.m.name, err)
			}
		}
	})
	return objection
}

// misdescribed objects if the description beside an image of a process differs from its volume.
func (f *fleet) misdescribed(p *process) (objection string) {
	p.use(func(context.Context) {
		for _, v := range p.srv.Volumes() {
			st := v.State()
			if !st.Serves || !st.Roster.HasInSync(p.m.id) || !p.srv.Disks().Outlives(v.Path()) {
				continue
			}
			d, foreign, err := p.srv.Disks().Foreign(v.Path())
			if err != nil || foreign || d.Volume != v.ID() || d.Name != v.Name() || d.Size != st.Size || d.Standing != client.StandingInSync || d.Removed {
				objection = fmt.Sprintf("%s describes %s as %+v, %v", p.m.name, v.Name(), d, err)
			}
		}
	})
	return objection
}
