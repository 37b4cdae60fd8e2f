package bubble

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Promise 10: a name opens the volume that has it now, and the cluster knows each volume until it is removed.

var nameFleets = flag.Int("name-fleets", 4, "how many random fleets reuse names")

// at runs f on a server, which must be running.
func (f *fleet) at(name string, do func(context.Context, *server.Server)) {
	p := f.host(name).process()
	if !p.use(func(ctx context.Context) { do(ctx, p.srv) }) {
		f.fatalf("%s is off", name)
	}
}

// typed sends a command about a volume to a server. id may be zero.
func (f *fleet) typed(at, volume string, id record.VolumeID, what string, request, report any) error {
	p, err := f.host(at).process(), errOff
	alive := p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		path := "/v1/volumes/" + url.PathEscape(volume) + "/" + what
		if !id.IsZero() {
			path += "?" + client.UUIDParameter + "=" + id.String()
		}
		err = p.post(ctx, path, request, report)
	})
	if !alive {
		err = errOff
	}
	f.tracef("%s: %s %s %v %+v: %v", at, what, volume, id, request, err)
	return err
}

func (f *fleet) mustType(at, volume, what string, request any) {
	if err := f.typed(at, volume, record.VolumeID{}, what, request, new(any)); err != nil {
		f.fatalf("%s %s at %s: %v", what, volume, at, err)
	}
}

// createOn creates a volume without a client on the servers named by the letters.
func (f *fleet) createOn(at, name, servers string, force bool) (id record.VolumeID, err error) {
	var r client.CreateReport
	q := client.CreateRequest{SizeBytes: fleetSectors * sector, Servers: strings.Split(servers, ""), HealAfterSeconds: new(int64(fleetHealAfter.Seconds())), Force: force}
	if err = f.typed(at, name, id, "create", q, &r); err == nil {
		err = id.UnmarshalText([]byte(r.UUID))
	}
	return id, err
}

func (f *fleet) mustCreateOn(name, servers string) record.VolumeID {
	id, err := f.createOn(servers[:1], name, servers, false)
	if err != nil {
		f.fatalf("create %s: %v", name, err)
	}
	return id
}

// resolve finds a volume as a client of that server does, but waits only briefly.
func (f *fleet) resolve(at, name string) (id record.VolumeID, err error) {
	p := f.host(at).process()
	if !p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, 2*peerTimeout)
		defer cancel()
		id, err = p.srv.Lifecycle().Resolve(ctx, name, record.VolumeID{}, false)
	}) {
		err = errOff
	}
	return id, err
}

func (f *fleet) survey(at string) (s client.ClusterStatus) {
	f.at(at, func(ctx context.Context, _ *server.Server) { s = f.host(at).process().door.Survey(ctx, "") })
	return s
}

// cutOff separates the servers named by the letters from the others.
func (f *fleet) cutOff(side string) {
	f.tracef("%s are cut off", side)
	for _, a := range f.machines {
		for _, b := range f.machines {
			if strings.Contains(side, a.name) != strings.Contains(side, b.name) {
				f.net.block(a.name, b.name, true)
			}
		}
	}
}

func (f *fleet) crashAll(servers string) {
	for _, name := range servers {
		f.host(string(name)).crash(100)
	}
	time.Sleep(4 * peerTimeout)
}

// replace has the operator put server by in the place of old.
func (f *fleet) replace(volume, old, by string) {
	f.mustType("a", volume, "member", client.MemberRequest{Server: by, Role: "copy"})
	f.until(peerTimeout/2, func() string {
		if status := f.lead(volume); !status.Config.HasInSync(f.host(by).id) || status.Changing {
			return by + " is not in sync"
		}
		return ""
	})
	f.mustType("a", volume, "member", client.MemberRequest{Server: old})
}

func TestReturningServerNeverOpensTheOldVolumeByAReusedName(t *testing.T) {
	for _, what := range []string{"rename", "remove"} {
		inFleet(t, seedOf(), 5, 1, func(f *fleet) {
			old := f.mustCreateOn("v", "abc")
			f.crashAll("c")
			f.replace("v", "c", "d")
			f.mustType("a", "v", what, map[string]any{"rename": client.RenameRequest{To: "kept"}, "remove": client.RemoveRequest{}}[what])
			now := f.mustCreateOn("v", "eab")
			f.cutOff("c")
			f.bootAll()
			if id, err := f.resolve("c", "v"); !errors.Is(err, lifecycle.ErrUnconfirmed) {
				f.errorf("%s: alone, c opens %v: %v", what, id, err)
			}
			f.net.heal()
			f.until(peerTimeout/10, func() string {
				if id, err := f.resolve("c", "v"); err != nil {
					return err.Error()
				} else if id != now {
					f.errorf("%s: c opens the old volume", what)
				}
				return ""
			})
			time.Sleep(peerTimeout)
			f.at("c", func(_ context.Context, s *server.Server) {
				if e, _ := s.Lifecycle().Entry(old); s.VolumeByID(old) != nil || !e.IsFormerCopy() {
					f.errorf("%s: c has not set its copy aside: %+v", what, e)
				}
			})
		})
	}
}

func TestVolumeOpensWithItsOwnMajorityButChangesNeedTheClusters(t *testing.T) {
	inFleet(t, seedOf(), 5, 1, func(f *fleet) {
		want := f.mustCreateOn("v", "abc")
		f.crashAll("ade")
		time.Sleep(4 * peerTimeout)
		for _, at := range []string{"b", "c"} {
			if id, err := f.resolve(at, "v"); id != want {
				f.errorf("%s opens %v: %v", at, id, err)
			}
		}
		_, err := f.createOn("b", "w", "bc", false)
		for _, err := range []error{err, f.typed("c", "v", want, "rename", client.RenameRequest{To: "w"}, new(any)), f.typed("c", "v", want, "remove", client.RemoveRequest{}, new(any))} {
			if err == nil || !strings.Contains(err.Error(), "start 1 of a, d, e") {
				f.errorf("without a majority of the cluster: %v", err)
			}
		}
	})
}

func TestRemovalTypedAtAFormerMemberIsDecidedAtTheMaster(t *testing.T) {
	inFleet(t, seedOf(), 4, 1, func(f *fleet) {
		id := f.mustCreateOn("v", "abc")
		f.replace("v", "c", "d")
		f.at("d", func(ctx context.Context, s *server.Server) {
			if _, err := s.Volume("v").Connect(ctx, volume.ClientInfo{Identity: "x"}); err != nil {
				f.errorf("connect: %v", err)
			}
		})
		if err := f.typed("c", "v", record.VolumeID{}, "remove", client.RemoveRequest{}, new(any)); err == nil || !strings.Contains(err.Error(), "clients are attached") {
			f.errorf("under a client: %v", err)
		}
		f.at("c", func(_ context.Context, s *server.Server) {
			if v := s.VolumeByID(id); v == nil || !s.Lifecycle().IsStale(v) {
				f.errorf("c has dropped its copy at once, or would serve it")
			}
		})
		time.Sleep(11 * time.Minute)
		if len(f.statuses("v")) != 3 {
			f.errorf("c has not set its copy aside")
		}
	})
}

func TestGivenUpVolumeStaysRemovedAndAForcedNameIsAConflict(t *testing.T) {
	inFleet(t, seedOf(), 5, 1, func(f *fleet) {
		lost := f.mustCreateOn("v", "de")
		time.Sleep(peerTimeout)
		f.cutOff("de")
		time.Sleep(4 * peerTimeout)
		if _, err := f.createOn("a", "v", "abc", true); err == nil {
			f.errorf("the name of an unreachable volume was given away")
		}
		if err := f.typed("a", "v", record.VolumeID{}, "remove", client.RemoveRequest{}, new(any)); err == nil || !strings.Contains(err.Error(), "--force") {
			f.errorf("removed without force: %v", err)
		}
		f.mustType("d", "v", "rename", client.RenameRequest{To: "other", Force: true})
		f.mustType("a", "v", "remove", client.RemoveRequest{Force: true})
		first := f.mustCreateOn("w", "abc")
		second, err := f.createOn("d", "w", "de", true)
		f.net.heal()
		time.Sleep(10 * peerTimeout)
		f.at("d", func(ctx context.Context, s *server.Server) {
			if e, _ := s.Lifecycle().Entry(lost); !e.IsRemoved() || e.IsFormerCopy() || e.Left != lifecycle.RemovedKept || err != nil {
				f.errorf("d has %+v; %v", e, err)
			}
			if id, err := s.Lifecycle().Resolve(ctx, "w", first, false); id != first {
				f.errorf("by id: %v", err)
			}
		})
		if id, err := f.resolve("a", "w"); err == nil {
			f.errorf("one of two volumes opens by name: %v", id)
		}
		list := f.survey("b").ClusterVolumes
		if len(list) != 2 || slices.ContainsFunc(list, func(v client.ClusterVolume) bool {
			return v.State == client.StateHealthy || !strings.Contains(v.Reason, first.String()) || !strings.Contains(v.Reason, second.String())
		}) {
			f.fatalf("the status has %+v", list)
		}
		advice := strings.Fields(list[0].Next)
		f.mustType("c", advice[len(advice)-2], "rename", client.RenameRequest{To: "x"})
		if id, err := f.resolve("e", "w"); id.String() != list[1].UUID {
			f.errorf("after the rename, e opens %v: %v", id, err)
		}
	})
}

// The data directories of 0.2.0 lack the file.
func TestDirectoryIsBuiltFromWhatTheServersHave(t *testing.T) {
	inBubble(t, seedOf(), 3, func(w *world) {
		f := &fleet{world: w}
		w.bootAll()
		w.awaitHealthy()
		f.mustCreateOn("first", "bc")
		f.mustType("a", "first", "rename", client.RenameRequest{To: "made"})
		f.crashAll("abc")
		for _, m := range w.machines {
			if err := m.mem.Remove(path.Join(dataDir, "directory")); err != nil {
				w.fatalf("%v", err)
			}
		}
		w.bootAll()
		w.awaitHealthy()
		time.Sleep(4 * peerTimeout)
		f.at("a", func(_ context.Context, s *server.Server) {
			list := s.Directory().Table().Volumes(directory.Living)
			if len(list) != 2 || list[0].Name != "made" || len(list[0].Members) != 2 || list[1].Name != volumeName || list[1].Size != sectors*sector {
				w.errorf("the directory has %+v", list)
			}
		})
	})
}

// An operator creates, renames, removes and restores volumes with few names, while servers crash, are cut off, or
// return after their volumes have moved and every removed one has expired. Clients of all servers open the names.
func TestFleetsReuseNames(t *testing.T) {
	first := seedOf()
	if testing.Short() {
		*nameFleets = 1
	}
	for seed := first; seed < first+uint64(*nameFleets) && !t.Failed(); seed++ {
		inFleet(t, seed, 5+int(seed%2), 3, func(f *fleet) {
			s := &nameSchedule{fleet: f, rng: f.rand('n'), holders: map[string]*holder{}, doubtful: map[record.VolumeID]bool{}}
			for _, m := range f.machines {
				f.running.Go(func() { s.runClient(m) })
			}
			for range 8 {
				s.episode()
			}
			f.bootAll()
			s.outlastOldNames()
			f.until(peerTimeout, s.unsettled)
			if s.judged == 0 {
				f.errorf("no client has opened a volume")
			}
		})
	}
}

var fewNames = []string{"v0", "v1", "v2"}

type nameSchedule struct {
	*fleet
	rng      *rand.Rand
	late     *machine                 // off since an earlier episode
	doubtful map[record.VolumeID]bool // a command about it has failed, and may still take effect
	removed  []directory.Claim

	mu      sync.Mutex
	holders map[string]*holder // from the end of the command that gave the name to the start of one that may take it
	judged  int
}

type holder struct{ id record.VolumeID }

func (s *nameSchedule) holder(name string) *holder {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.holders[name]
}

func (s *nameSchedule) setHolder(name string, h *holder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if was := s.holders[name]; was != nil && h != nil && was.id != h.id {
		s.errorf("%s was given to %v while %v had it", name, h.id, was.id)
	}
	if s.holders[name] = h; h != nil && s.doubtful[h.id] {
		delete(s.holders, name)
	}
}

// runClient is the oracle of a server's clients.
func (s *nameSchedule) runClient(m *machine) {
	for r := s.rand('c'<<8 | uint64(m.i)); s.ctx.Err() == nil; sleep(s.ctx, peerTimeout/5) {
		name := fewNames[r.IntN(len(fewNames))]
		h := s.holder(name)
		id, err := s.resolve(m.name, name)
		if h == nil || h != s.holder(name) || err != nil {
			continue
		}
		if id != h.id {
			s.errorf("%s opens %v at %s, but %v has the name", name, id, m.name, h.id)
		}
		s.mu.Lock()
		s.judged++
		s.mu.Unlock()
	}
}

func (s *nameSchedule) anyRunning() *machine {
	list := slices.DeleteFunc(slices.Clone(s.machines), func(m *machine) bool { return m.process() == nil })
	return list[s.rng.IntN(len(list))]
}

func (s *nameSchedule) episode() {
	if s.late == nil {
		s.late = s.anyRunning()
		s.late.crash(s.rng.IntN(101))
		time.Sleep(time.Duration(s.rng.IntN(3)) * fleetHealAfter)
	} else if s.rng.IntN(2) == 0 {
		for _, m := range s.machines {
			p := m.process()
			p.use(func(ctx context.Context) { p.srv.Lifecycle().Expire(ctx, lifecycle.RemovedKept) })
		}
		if s.rng.IntN(2) == 0 {
			s.cutOff(s.late.name + s.anyRunning().name)
		}
		s.bootAll()
		s.late = nil
	}
	for range 8 {
		var fault sync.WaitGroup
		victim, other, kind, keep := s.anyRunning(), s.anyRunning(), s.rng.IntN(10), s.rng.IntN(101)
		delay := time.Duration(s.rng.Int64N(int64(30 * time.Millisecond)))
		fault.Go(func() { // in the middle of the command
			switch time.Sleep(delay); kind {
			case 0:
				victim.crash(keep)
			case 1:
				s.cutOff(victim.name + other.name)
			case 2, 3, 4:
				s.net.heal()
			}
		})
		s.command(kind == 0)
		if fault.Wait(); kind == 0 {
			if err := victim.boot(); err != nil {
				s.fatalf("start %s: %v", victim.name, err)
			}
		}
		time.Sleep(time.Duration(s.rng.Int64N(int64(3 * peerTimeout))))
	}
	s.net.heal()
	time.Sleep(5 * peerTimeout)
}

// newest returns the latest entry of a volume at the running servers.
func (s *nameSchedule) newest(id record.VolumeID) (n directory.Naming) {
	for _, m := range s.machines {
		if p := m.process(); p != nil {
			if d, ok := p.srv.Directory().Table().Volume(id); ok && (n.Name == "" || d.Naming.Compare(n) > 0) {
				n = d.Naming
			}
		}
	}
	return n
}

func (s *nameSchedule) command(crashes bool) {
	at, name, to := s.anyRunning().name, fewNames[s.rng.IntN(len(fewNames))], fewNames[s.rng.IntN(len(fewNames))]
	id, err := s.resolve(at, name)
	if h := s.holder(name); err != nil && h != nil && s.rng.IntN(2) == 0 {
		id, err = h.id, nil
	}
	switch kind := s.rng.IntN(4); {
	case (err != nil || kind == 0) && len(s.removed) > 0 && s.rng.IntN(3) == 0:
		c := s.removed[len(s.removed)-1]
		if s.removed = s.removed[:len(s.removed)-1]; s.typed(at, c.Name+"~"+c.Volume.String()[:8], record.VolumeID{}, "restore", client.RestoreRequest{}, new(any)) == nil {
			s.setHolder(c.Name, &holder{c.Volume})
		}
	case err != nil || kind == 0:
		var servers string
		for _, i := range s.rng.Perm(len(s.machines))[:3] {
			servers += s.machines[i].name
		}
		if id, err := s.createOn(at, name, servers, false); err == nil {
			s.setHolder(name, &holder{id})
		}
	default:
		before := s.newest(id)
		was := s.holder(before.Name)
		if was != nil && was.id == id {
			s.setHolder(before.Name, nil)
		}
		if kind == 1 {
			if err = s.typed(at, name, id, "remove", client.RemoveRequest{}, new(any)); err == nil {
				s.removed = append(s.removed, directory.Claim{Name: before.Name, Volume: id})
			}
		} else if err = s.typed(at, name, id, "rename", client.RenameRequest{To: to}, new(any)); err == nil {
			s.setHolder(to, &holder{id})
		}
		if err == nil {
			return
		}
		if time.Sleep(8 * peerTimeout); crashes || s.newest(id).Compare(before) != 0 {
			s.doubtful[id] = true
		} else if was != nil && was.id == id {
			s.setHolder(before.Name, was)
		}
	}
}

// outlastOldNames waits as long as an old name may stay. A member that restarts during a rename keeps it for clients
// that may reconnect.
func (s *nameSchedule) outlastOldNames() {
	for end := time.Now().Add(volume.OldNameKept); time.Now().Before(end); time.Sleep(peerTimeout) {
		living := s.machines[0].process().srv.Directory().Table().Volumes(directory.Living)
		if !slices.ContainsFunc(living, func(d directory.Volume) bool { return len(d.Also) > 0 }) {
			return
		}
	}
}

// unsettled returns how the servers still differ from the directory, or "".
func (s *nameSchedule) unsettled() string {
	table := s.machines[0].process().srv.Directory().Table()
	living := table.Volumes(directory.Living)
	for _, name := range fewNames {
		if h, holders := s.holder(name), table.Holders(name); len(holders) > 1 || h != nil && (len(holders) == 0 || holders[0].ID != h.id) {
			return fmt.Sprintf("%s belongs to %+v, want %v", name, holders, h)
		}
	}
	for _, m := range s.machines {
		srv := m.process().srv
		listed := s.survey(m.name).ClusterVolumes
		if srv.Directory().Table().Digest() != table.Digest() || len(listed) != len(living) {
			return fmt.Sprintf("%s has another directory, or lists %+v in place of %+v", m.name, listed, living)
		}
		for i, d := range living {
			v := srv.VolumeByID(d.ID)
			if d.Pending || len(d.Also) > 0 || listed[i].UUID != d.ID.String() || (v != nil) != d.Has(m.id) || v != nil && v.Name() != d.Name {
				return fmt.Sprintf("%s lists %+v, and runs it: %v; the directory has %+v", m.name, listed[i], v != nil, d)
			}
		}
	}
	return ""
}
