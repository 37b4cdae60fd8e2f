package bubble

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Power fails while volumes are created, renamed and removed. Each command is finished or undone, equally on
// all servers, and a volume removed at the end leaves nothing in images, catalogs and journals.
func TestCreateAndRemoveUnderPowerCutsLeaveNoTrace(t *testing.T) {
	inBubble(t, seedOf(), 3, func(w *world) {
		w.bootAll()
		w.awaitHealthy()
		stop := make(chan struct{})
		var all sync.WaitGroup
		all.Go(func() { w.cutPower(stop) })
		var users sync.WaitGroup
		for i := range 2 {
			users.Go(func() { w.useVolumes(i) })
		}
		users.Wait()
		close(stop)
		all.Wait()
		w.bootAll()
		w.awaitHealthy()
		time.Sleep(3 * lifecycle.BirthTimeout)
		w.removeOthers()
		w.equal()
		for _, m := range w.machines {
			if left := m.traces(); len(left) > 0 {
				w.errorf("%s has %q", m.name, left)
			}
		}
	})
}

// cutPower fails one machine after the other, and starts it again.
func (w *world) cutPower(stop <-chan struct{}) {
	r := w.rand('p')
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(500+r.IntN(4000)) * time.Millisecond):
		}
		m := w.machines[r.IntN(len(w.machines))]
		m.crash(r.IntN(101))
		time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
		if err := m.boot(); err != nil {
			w.errorf("start %s: %v", m.name, err)
			return
		}
		m.status() // which opens its door for the other servers
	}
}

// useVolumes simulates a user with their own volumes. A failed command may still take effect.
func (w *world) useVolumes(i int) {
	r := w.rand('u'<<8 | uint64(i))
	for range 25 {
		name, to := fmt.Sprintf("v%d-%d", i, r.IntN(3)), fmt.Sprintf("v%d-%d", r.IntN(2), r.IntN(3))
		if p := w.machines[r.IntN(3)].process(); p != nil {
			w.changeVolume(p, r, name, to)
		}
		time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
	}
}

func (w *world) changeVolume(p *process, r *rand.Rand, name, to string) {
	what, do := "create", func(ctx context.Context) error {
		_, err := p.srv.CreateVolume(ctx, volume.Options{Name: name, Size: 1 << 16}, false)
		return err
	}
	switch r.IntN(4) {
	case 0:
		what, do = "rename to "+to, func(ctx context.Context) error {
			_, err := p.srv.RenameVolume(ctx, name, to)
			return err
		}
	case 1:
		what, do = "remove", func(ctx context.Context) error {
			_, err := p.srv.Lifecycle().Remove(ctx, name, lifecycle.Forced)
			return err
		}
	}
	p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		w.tracef("%s: %s %s: %v", p.m.name, name, what, do(ctx))
	})
}

// removeOthers removes all volumes but the cluster's, and waits until their retention has ended.
func (w *world) removeOthers() {
	servers := make([]*server.Server, len(w.machines))
	for i, m := range w.machines {
		servers[i] = m.process().srv
		admin.New(servers[i], admin.Options{}, plugs.All()...)
	}
	for _, s := range servers {
		for _, v := range s.Volumes() {
			if v.Name() == volumeName {
				continue
			}
			if _, err := s.Lifecycle().Remove(context.Background(), v.Name(), lifecycle.Forced); err != nil {
				w.errorf("remove %s: %v", v.Name(), err)
			}
		}
	}
	for _, s := range servers {
		s.Lifecycle().Expire(context.Background(), lifecycle.RemovedKept)
	}
	time.Sleep(10 * time.Second) // for messages in flight
}

// traces lists the remains of other volumes on a machine that is off.
func (m *machine) traces() (left []string) {
	for _, dir := range []string{"images", "volumes"} {
		names, _ := m.mem.List(path.Join(dataDir, dir)) // there may be none
		for _, name := range names {
			if name != volumeName+".img" && !strings.HasSuffix(name, ".new") { // writeFile recreates it
				left = append(left, dir+"/"+name)
			}
		}
	}
	j, err := journal.Open(journal.Options{Dir: datadir.JournalDir(dataDir), FS: m.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: m.w.rand(1)}), ReserveBytes: -1})
	if err != nil {
		return append(left, err.Error())
	}
	defer j.Close()
	logs, err := datadir.NamedLogs(j)
	if err != nil {
		left = append(left, err.Error())
	}
	for _, l := range logs {
		if l.Name != volumeName {
			left = append(left, "records of "+l.Name)
		}
	}
	return left
}
