package heal

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

type fakeHost interface {
	Servers
	Volumes() []Volume
	serve(*relay.Relay)
}

// emptyHost has no volumes, and a peer b that is away. Package bubble tests whole servers.
type emptyHost struct{}

func (emptyHost) View() directory.View {
	return directory.View{{ID: id("a"), Self: true}, {ID: id("b")}}
}

func (emptyHost) Volumes() []Volume                             { return nil }
func (emptyHost) Entry(record.ServerID) (e directory.Server)    { return e }
func (emptyHost) Reconsider()                                   {}
func (emptyHost) Remembered(record.ServerID, directory.Profile) {}

// serve declares the answers of the peers.
func (emptyHost) serve(*relay.Relay) {}

// noStorage has no images.
type noStorage struct{ Storage }

func (noStorage) Load(record.VolumeID) (l placement.Load, unfit string) { return l, "" }
func (noStorage) UnservedNames() []string                               { return nil }

func (noStorage) FormerBytes() map[string]int64 { return nil }

func (noStorage) Several() bool      { return false }
func (noStorage) Logs() []Log        { return nil }
func (noStorage) Draining() []string { return nil }
func (noStorage) Tags() []string     { return nil }
func (noStorage) Images() []Image    { return nil }

func healerIn(dir string, now *time.Duration) *Healer { return healerOn(emptyHost{}, dir, now) }

func healerOn(host fakeHost, dir string, now *time.Duration) *Healer {
	return healerWith(emptyDisks{{Name: "data", FreeBytes: 100}}, host, dir, now)
}

func healerWith(disks reservation.Server, host fakeHost, dir string, now *time.Duration) *Healer {
	clock := func() time.Duration { return *now }
	peer := relay.New(relay.Config{})
	host.serve(peer)
	own := relay.New(relay.Config{Self: id("a"), Carry: func(ctx context.Context, _ record.ServerID, deliver func(context.Context, *relay.Relay)) error {
		deliver(ctx, peer)
		return nil
	}})
	log := slog.New(slog.DiscardHandler)
	server := &volume.Host{Relay: own, Reservations: reservation.New(disks, clock), Config: volume.Config{ID: id("a"), Jobs: jobs.New(log), DataDir: dir, Files: datadir.OSFiles{},
		PeerTimeout: time.Second, Clock: func() replica.Time { return replica.Time(*now) }, Logger: log}}
	server.Events = events.Open(events.Options{Data: dir, Files: server.Files, Wall: time.Now, Clock: server.Clock, Logger: log})
	server.Events.Close()                     // no test reads the events
	_ = os.MkdirAll(server.ImageDir(), 0o700) // otherwise the test write fails
	h := New(Options{Host: server, Servers: host, Storage: noStorage{}}, Settings{})
	h.volumes = host.Volumes
	return h
}

// emptyDisks implements reservation.Server.
type emptyDisks []placement.Disk

func (emptyDisks) Copies() []reservation.Copy { return nil }

func (disks emptyDisks) Disks(record.VolumeID) (list []reservation.Disk, _ []string) {
	for _, d := range disks {
		list = append(list, reservation.Disk{Disk: d})
	}
	return list, nil
}

func TestReservationsCountAgainstTheirOwnDisk(t *testing.T) {
	ssd := []string{"ssd"}
	disks := emptyDisks{{Name: "hdd", TotalBytes: 100, FreeBytes: 100, Overcommit: 1}, {Name: "nvme", TotalBytes: 100, FreeBytes: 100, Overcommit: 1, Tags: ssd}}
	h := healerWith(disks, emptyHost{}, t.TempDir(), new(time.Duration))
	h.Configure(Settings{MovesPerServer: 9})
	for i, c := range []struct {
		Reservation
		want string // the disk, the refusal, and the disk that is overcommitted
	}{
		{Reservation{Bytes: 60, SizeBytes: 70, Tags: ssd}, "nvme,,"},
		{Reservation{Bytes: 41, SizeBytes: 41, Tags: ssd}, ",too little space,"},
		{Reservation{SizeBytes: 31, Tags: ssd}, ",over the overcommit limit,"},
		{Reservation{SizeBytes: 31, Heal: true}, "hdd,,"},
		{Reservation{SizeBytes: 31, Tags: ssd, Heal: true}, "nvme,,nvme"},
		{Reservation{Bytes: 100}, "hdd,,"},
		{Reservation{}, ",,"},
	} {
		c.Volume = record.VolumeID{byte(i + 1)}
		r := h.reserve(t.Context(), &c.Reservation)
		disk := h.Reservations.ReservedByVolume()[c.Volume].Disk
		if got := disk + "," + r.Unfit + "," + r.Overcommitted; got != c.want {
			t.Errorf("%+v: got %q, want %q", c.Reservation, got, c.want)
		}
	}
}

func TestReservationsHoldSpaceAndSlotsForAMinute(t *testing.T) {
	var now time.Duration
	h := healerIn(t.TempDir(), &now)
	reserve := func(volume byte, bytes int64, unfit string, busy bool) {
		t.Helper()
		h.round(t.Context())
		if r := h.reserve(t.Context(), &Reservation{Volume: record.VolumeID{volume}, Bytes: bytes}); r.Unfit != unfit || r.Load.Busy != busy {
			t.Errorf("got %+v, want unfit %q, busy %v", r, unfit, busy)
		}
	}
	reserve(1, 60, "", false)
	reserve(1, 60, "", false) // a retry does not count twice
	reserve(2, 41, "too little space", false)
	reserve(2, 30, "", false)
	now += time.Minute
	reserve(3, 1, "", true)
	now++
	reserve(3, 100, "", false)
	h.setDraining(true)
	reserve(4, 0, "draining", false)
	h.Door = true
	reserve(4, 0, "only a door", false)
}

// resyncHost has the volume v, which b leads and which holds 70 bytes.
type resyncHost struct {
	emptyHost
	noStorage
}

func (resyncHost) View() directory.View {
	return directory.View{{ID: id("a"), Self: true}, {ID: id("b"), Link: directory.Link{Session: 1}}}
}
func (resyncHost) Images() []Image { return []Image{{ID: record.VolumeID{'v'}, Disk: "data"}} }

func (resyncHost) serve(peer *relay.Relay) {
	reportRoute.Serve(peer, func(context.Context, Query) (Report, error) {
		return Report{Led: []Led{{ID: record.VolumeID{'v'}, Volume: placement.Volume{DataBytes: 70}}}}, nil
	})
}

type resyncDisks struct{ emptyDisks }

func (resyncDisks) Copies() []reservation.Copy {
	return []reservation.Copy{{Volume: record.VolumeID{'v'}, Disk: "data"}}
}

// The resync of a copy that has become a witness never continues.
func TestResyncReservesItsDataAgainAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { resyncReservesItsData(t, roster.Copy, "too little space") })
	synctest.Test(t, func(t *testing.T) { resyncReservesItsData(t, roster.Witness, "") })
}

func resyncReservesItsData(t *testing.T, role roster.Role, unfit string) {
	h := healerWith(resyncDisks{emptyDisks{{Name: "data", FreeBytes: 100}}}, resyncHost{}, t.TempDir(), new(time.Duration))
	h.Storage = resyncHost{}
	v := observed{Volume: namedVolume{name: "v"}}
	v.status.Config.Epoch.Server, v.status.Resync = id("b"), new(saved.Resync)
	v.status.Config.Members = roster.Members(role, h.ID)
	h.mu.Lock()
	h.reserveResyncsLocked([]observed{v})
	h.mu.Unlock()
	h.roundJob.End() // a round would find no such volume
	h.Jobs.Start()
	defer h.Jobs.Stop()
	synctest.Wait()
	if r := h.reserve(t.Context(), &Reservation{Volume: record.VolumeID{1}, Bytes: 31}); r.Unfit != unfit {
		t.Errorf("role %v: got %+v, want unfit %q", role, r, unfit)
	}
}

// recallingHost keeps the profiles that a Healer finds in its file.
type recallingHost struct {
	emptyHost
	profiles map[record.ServerID]directory.Profile
}

func (r recallingHost) Remembered(id record.ServerID, p directory.Profile) { r.profiles[id] = p }

func TestFleetFileFormatIsStable(t *testing.T) {
	dir, now := t.TempDir(), new(time.Duration)
	released, err := os.ReadFile("testdata/fleet")
	if err != nil {
		t.Fatal(err)
	}
	open := func(file []byte) (*Healer, map[record.ServerID]directory.Profile) {
		if file != nil {
			if err := os.WriteFile(filepath.Join(dir, "fleet"), file, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		host := recallingHost{profiles: map[record.ServerID]directory.Profile{}}
		return healerOn(host, dir, now), host.profiles
	}
	h, profiles := open(released)
	if !h.Profile(id("a")).Draining || profiles[id("b")].Place["zone"] != "north" || h.stored.Commands[id("b")] != CommandAll {
		t.Errorf("from the file of 0.2.0: %+v and %+v", h.stored, profiles)
	}
	h.setDraining(true) // saves
	if h, profiles = open(nil); !h.Profile(id("a")).Draining || len(profiles) > 0 || h.stored.Commands[id("b")] != CommandAll {
		t.Errorf("after a restart: %+v and %+v", h.stored, profiles)
	}
	if h, profiles = open(bytes.Replace(released, []byte("north"), []byte("south"), 1)); len(profiles) > 0 || h.stored.Draining {
		t.Errorf("a damaged file is believed: %+v and %+v", h.stored, profiles)
	}
}

// namedVolume has only a name and an id.
type namedVolume struct {
	Volume
	name string
}

func (v namedVolume) Name() string        { return v.name }
func (v namedVolume) ID() record.VolumeID { return record.VolumeID{v.name[0]} }

// Bug: each retry of a heal that kept failing held back all drains of the cluster.
func TestFailingHealDoesNotBlockADrain(t *testing.T) {
	for failures, want := range map[int]int{0: 0, 1: 0, 2: 1} {
		h, s := healerIn(t.TempDir(), new(time.Duration)), slots{lease: time.Minute}
		heal := &ledVolume{observed: observed{Volume: namedVolume{name: "h"}}, decision: Decision{Action: Start, Rank: RankDegraded}, tasks: jobs.State{Failures: failures}}
		if h.led[heal.ID()] = heal; failures > 0 {
			heal.failure = os.ErrPermission
		}
		s.request(0, id("b"), SlotRequest{Rank: RankPlanned}, 9)
		if got := s.request(0, id("a"), h.slotRequestLocked(), 9); !slices.Equal(got, []record.VolumeID{heal.ID()}) {
			t.Errorf("after %d failures the heal gets %v, want its retry", failures, got)
		}
		if got := s.request(0, id("b"), SlotRequest{Wanted: []record.VolumeID{{'d'}}, Rank: RankPlanned}, 9); len(got) != want {
			t.Errorf("after %d failures of the heal %d drains start, want %d", failures, len(got), want)
		}
	}
}

type unserved struct{ noStorage }

func (unserved) UnservedNames() []string { return []string{"old"} }

// Bug: a drain reported an empty server although a volume was left on its disk.
func TestDrainCountsVolumesThatAreNotRunning(t *testing.T) {
	h := healerIn(t.TempDir(), new(time.Duration))
	h.Storage = unserved{}
	if r, err := h.Moves(t.Context(), "a"); err != nil || len(r.Moves) != 1 || r.Moves[0].Volume != "old" || r.Moves[0].State != client.MoveBlocked {
		t.Errorf("got %+v, %v; want a blocked move of old", r, err)
	}
}
