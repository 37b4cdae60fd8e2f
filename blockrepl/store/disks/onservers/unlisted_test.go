package disks_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

const ioTimeout = 5 * time.Second

// unlisted starts the servers with the volume "hit" on the first few, and returns the drive of a's image, which has no
// [[disk]] table. If besideJournal is set, the server takes that drive for the one of its data directory.
func (l *lab) unlisted(copies int, besideJournal bool) *diskstest.Drive {
	hit := volume.Options{Name: "hit", Size: 1 << 20, Servers: l.Volume.Servers[:copies], OnDegraded: roster.Majority}
	if copies == 1 {
		hit.OnDegraded = roster.Suspend
	}
	if besideJournal {
		l.rack.Mount(l.Options(0).DataDir+"/images", l.drives["d2"])
	}
	l.Change = func(o *server.Options) {
		o.Volumes = []volume.Options{hit}
		if o.ID.String() != "a" {
			return
		}
		o.DiskHost = l.rack.Host(o.Files)
		o.OpenImage = o.DiskHost.OpenImage
		o.IOTimeout = ioTimeout
		if !besideJournal {
			o.Volumes[0].Image = pathOf("d2") + "/hit.img"
		}
	}
	l.Start([]int{0, 1, 2}[:copies]...)
	l.await("a serves", func() bool { return l.status(0, "hit").State == client.StateHealthy })
	l.write(0, "hit", "first")
	if copies > 1 {
		l.Must(servertest.Command[any](l.T.Context(), l.Servers[1].Volume("hit"), "promote", `{}`))
	}
	time.Sleep(10 * time.Second) // past the checkpoint
	return l.drives["d2"]
}

// Bug: the client got EIO, and the copy needed a restart of its server.
func TestOnlyCopyWaitsForItsUnlistedDisk(t *testing.T) {
	for _, besideJournal := range []bool{false, true} {
		inLabOf(t, 1, func(t *testing.T, l *lab) {
			drive := l.unlisted(1, besideJournal)
			c := l.ConnectTo(0, "hit")
			drive.Fail()
			if err := c.ReadAt(t.Context(), make([]byte, 4096), 8192); !errors.Is(err, volume.ErrAborted) {
				t.Fatalf("got %v, want no reply", err)
			}
			time.Sleep(time.Minute)
			if drive.Repair(); besideJournal {
				l.Kill(0)
				l.Start(0)
			}
			l.await("the volume is back", func() bool { return l.status(0, "hit").State == client.StateHealthy })
			l.reads(0, "hit", "first")
		})
	}
}

// Bug: the slave stayed in sync, because its journal kept taking the writes.
func TestSlaveDropsOutWhileItsUnlistedDiskHangs(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		drive := l.unlisted(3, false)
		drive.HangImages()
		l.write(1, "hit", "stuck")
		l.excluded("hit")
		if st := l.status(0, "hit"); !strings.Contains(st.Reason, "hit.img hangs") {
			t.Errorf("the status says %q", st.Reason)
		}
		l.write(1, "hit", "later")
		time.Sleep(time.Minute)
		drive.Repair()
		l.holds("hit", "later")
		if l.resynced("hit") {
			t.Error("the copy was resynced, want it to catch up")
		}
	})
}

// Bug: the failed copy never learned of its new role.
func TestCopyThatFailedOnAnUnlistedDiskVotesOnceItIsAWitness(t *testing.T) {
	for name, row := range map[string]struct {
		fault                   func(*diskstest.Drive)
		besideJournal, restarts bool
	}{
		"fails":                    {fault: (*diskstest.Drive).Fail},
		"hangs":                    {fault: (*diskstest.Drive).HangImages},
		"fails before a start":     {fault: (*diskstest.Drive).Fail, restarts: true},
		"fails beside the journal": {fault: (*diskstest.Drive).Fail, besideJournal: true},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				drive := l.unlisted(3, row.besideJournal)
				if row.fault(drive); row.restarts {
					l.Kill(0)
					l.Start(0)
				}
				l.write(1, "hit", "later")
				l.excluded("hit")
				l.Must(nil, l.appoint(client.RoleWitness))
				l.healthy("hit")
				l.needsTheVote()
				drive.Repair()
				l.await("a may be a copy again", func() bool { return l.appoint(client.RoleCopy) == nil })
				l.holds("hit", "last")
			})
		})
	}
}

// staysFailed checks that a does not take its copy back, and says why.
func (l *lab) staysFailed(why string) {
	l.T.Helper()
	time.Sleep(time.Minute)
	if st := l.status(0, "hit"); st.State != client.StateFailed || !strings.Contains(st.Reason, why) {
		l.T.Errorf("the copy is %s: %s", st.State, st.Reason)
	}
}

func TestAnotherImageInThePlaceOfAFailedOneIsNotOverwritten(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		drive := l.unlisted(3, false)
		drive.Fail()
		l.write(1, "hit", "later")
		l.excluded("hit")
		f, err := drive.Files().Image("/hit.img")
		l.Must(nil, err)
		l.Must(f.WriteAt([]byte(strings.Repeat("x", 1<<20)), 0))
		drive.Repair()
		l.staysFailed("may not be the image")
	})
}

func TestExcludedCopyOnAnUnlistedDiskCannotSuspendItsVolumeAgain(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		drive := l.unlisted(3, false)
		l.Must(l.Operator(1).Set(t.Context(), "hit", client.SetRequest{OnDegraded: "suspend"}))
		drive.Fail()
		l.write(1, "hit", "later")
		l.await("a has failed", func() bool { return l.status(1, "hit").State == client.StateSuspended })
		l.Must(servertest.Command[any](t.Context(), l.Servers[1].Volume("hit"), "forget", `{"server":"a"}`))
		drive.Repair()
		l.staysFailed("restart this server")
	})
}

// slowFile is an image whose fsync takes a while.
type slowFile struct {
	image.File
	takes *time.Duration
}

func (f slowFile) Sync() error {
	time.Sleep(*f.takes)
	return nil
}

func TestUnlistedDiskThatAnswersProbesMayBeSlowForAWhile(t *testing.T) {
	inLabOf(t, 1, func(t *testing.T, l *lab) {
		drive := l.unlisted(1, false)
		var takes time.Duration
		open := func() (*image.Image, error) {
			img, _, err := l.set().OpenUnlisted(image.Options{Path: pathOf("d2") + "/slow.img", Size: 4096, OpenFile: func() (image.File, error) {
				f, err := drive.Files().Image("/slow.img")
				return slowFile{f, &takes}, err
			}}, image.Open)
			return img, err
		}
		img, err := open()
		l.Must(nil, err)
		takes = 9 * ioTimeout
		l.Must(nil, img.Sync())
		takes = 12 * ioTimeout
		if err := img.Sync(); !errors.Is(err, image.ErrFailed) {
			t.Errorf("an fsync of %v: got %v, want the disk given up", takes, err)
		}
		l.Must(nil, img.Close())
		if _, err := open(); err == nil {
			t.Error("the image opens while an abandoned call is running")
		}
		time.Sleep(takes)
		l.Must(open())
	})
}
