package travel_test

import (
	"os"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// startOnWrongImage restarts the last holder of a snapshot on another image, and returns the function that undoes that.
func (l *lab) startOnWrongImage(i int) (putBack func()) {
	path := l.Vol(i).Local().Image
	l.Stop(i, false)
	right, err := os.ReadFile(path)
	l.Must(nil, err)
	l.Must(nil, os.WriteFile(path, servertest.Noise(l.r, volumeBytes), 0o600))
	l.Start(i)
	l.Await(i, "diverged", func(s client.VolumeStatus) bool { return s.State == client.StateDiverged })
	return func() {
		l.Stop(i, false)
		l.Must(nil, os.WriteFile(path, right, 0o600))
		l.Start(i)
	}
}

// Bug: a start on the wrong device dropped the snapshots, although the status advised to put the right image back.
func TestSnapshotsReturnWithTheRightImage(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.soleHolder()
		time.Sleep(10 * time.Second) // past a checkpoint
		putBack := l.startOnWrongImage(2)
		l.Must(nil, l.Forget(0, "c", true))
		time.Sleep(15 * time.Minute) // the resync waits, and the store does its chores
		putBack()
		for i := range 3 {
			l.wantAll(i)
		}
	})
}

func TestAcceptedImageInheritsNoSnapshot(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 1<<20)
		l.take(0, "old")
		for _, server := range []string{"b", "c"} {
			l.Must(l.Operator(0).Member(l.T.Context(), l.Volume.Name, client.MemberRequest{Server: server, Yes: true}))
		}
		time.Sleep(10 * time.Second) // past a checkpoint
		l.startOnWrongImage(0)
		l.Must(l.Promote(0, replica.Promote{AcceptLoss: true}))
		l.Kill(0)
		l.Start(0)
		if got := l.Vol(0).PointInTime().Snapshots(); len(got) > 0 {
			t.Errorf("the accepted image has the snapshots %+v", got)
		}
	})
}
