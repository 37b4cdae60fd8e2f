package disks_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// memberA returns a's entry in the roster of "hit", which includes its incarnation.
func (l *lab) memberA() roster.Member {
	r := l.Servers[2].Volume("hit").State().Roster
	m, _ := r.Member(l.Addrs[0].ID)
	return m
}

// stillIs fails if a has had to take a new incarnation, and so was without a vote for a while.
func (l *lab) stillIs(before roster.Member, when string) {
	l.T.Helper()
	time.Sleep(20 * time.Second)
	l.healthy("hit")
	if now := l.memberA(); now != before {
		l.T.Fatalf("%s, a has changed from %+v to %+v", when, before, now)
	}
}

func TestWitnessKeepsTheEpochThatItFollowedWithoutItsStore(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.two(time.Hour)
		time.Sleep(20 * time.Second)
		l.write(0, "hit", "unanchored") // only the marks know this end of the log
		l.drives[hit].Fail()
		l.excluded("hit")
		l.Must(nil, l.appoint(client.RoleWitness))
		l.healthy("hit")
		before := l.memberA()
		l.needsTheVote()
		for range 2 {
			l.Kill(0)
			l.Start(0)
			l.stillIs(before, "after a restart")
		}
		l.repair(hit)
		l.await("the log is on its disk", func() bool { return l.Servers[0].Volume("hit").Store().Disk == hit })
		l.stillIs(before, "after the disk's return")
		l.Must(nil, l.appoint(client.RoleCopy))
		l.holds("hit", "last")
	})
}

func TestWitnessKeepsItsVoteIfItsStoreGoesBackInTime(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		for _, d := range l.drives {
			d.Crashable()
		}
		hit, _ := l.withOldImage(time.Hour)
		before, old := l.memberA(), l.drives[hit].Synced()
		l.needsTheVote()
		l.Kill(0)
		l.rack.Mount(pathOf(hit), old)
		l.Start(0)
		l.stillIs(before, "with the old disk")
		l.Must(nil, l.appoint(client.RoleCopy))
		l.holds("hit", "last")
	})
}

func TestImageThatOutlivesTheDiskOfItsLogGetsANewLog(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, other := l.two(0)
		a := l.Servers[0]
		l.Must(nil, a.Volume("hit").MoveStore(t.Context(), a.Host().Stores.OnDisk(other)))
		l.drives[other].Fail()
		l.excluded("hit")
		l.write(1, "hit", "later")
		l.Must(l.rack.Add(pathOf(other), driveBytes).Files().Create("/blockrepl-replace"))
		l.holds("hit", "later")
		if image, log := l.diskOf("hit"), a.Volume("hit").Store().Disk; image != hit || log != hit {
			t.Errorf("the image is on %s and the log on %s, want both on %s", image, log, hit)
		}
	})
}

func TestLogsOutliveAStartWithoutTheirAnchors(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		h.PutDay("v", "monday", "m")
		h.write(0, "v", "second")
		h.Must(h.Operator(0).Remove(t.Context(), "v", client.RemoveRequest{}))
		h.Stop(0, true)
		anchors, away := filepath.Join(h.data, "journal"), filepath.Join(t.TempDir(), "away")
		h.Must(nil, os.Rename(anchors, away))
		h.Start(0)
		time.Sleep(time.Minute) // past a sweep
		h.Stop(0, true)
		h.Must(nil, errors.Join(os.RemoveAll(anchors), os.Rename(away, anchors)))
		h.Start(0)
		h.Must(h.Operator(0).Restore(t.Context(), "v", client.RestoreRequest{}))
		h.serves()
		h.reads(0, "v", "second")
		h.Must(h.Operator(0).Rollback(t.Context(), "v", client.RollbackRequest{To: "m"}))
		h.reads(0, "v", "first")
	})
}
