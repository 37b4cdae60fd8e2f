package disks_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

func (l *lab) linked() {
	l.await("all have links", func() bool {
		return len(l.Servers[0].Linked())+len(l.Servers[1].Linked())+len(l.Servers[2].Linked()) == 6
	})
}

// figures returns the cluster's status, and the disks of a by name.
func (l *lab) figures() (client.ClusterStatus, map[string]client.DiskStatus) {
	l.T.Helper()
	st, err := l.Operator(1).ClusterStatus(l.T.Context(), "")
	if err != nil || !st.Servers[0].Answers {
		l.T.Fatalf("got %+v, %v", st.Servers, err)
	}
	byName := map[string]client.DiskStatus{}
	for _, d := range st.Servers[0].Disks {
		byName[d.Name] = d
	}
	return st, byName
}

func TestEachDiskKeepsItsOwnOvercommitLimit(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		for i, mebibytes := range []float64{2, 4} {
			l.tables[i].Overcommit = new(mebibytes * (1 << 20) / driveBytes)
		}
		l.Start(0, 1, 2)
		l.linked()
		var all sync.WaitGroup
		for i := range 5 {
			all.Go(func() {
				_, _ = l.Operator(i%3).Create(t.Context(), fmt.Sprint("v", i), client.CreateRequest{SizeBytes: 2 << 20, Servers: []string{"a"}}) // two must fail
			})
		}
		all.Wait()
		if _, got := l.figures(); got["d0"].PromisedBytes != 2<<20 || got["d1"].PromisedBytes != 4<<20 || got["d1"].Copies != 2 || got["d1"].LargestBytes != 0 {
			t.Errorf("got %+v, want both disks at their limits", got)
		}
		l.tables[0].Overcommit = nil
		l.Must(nil, l.Servers[0].UseDisks(l.tables))
		if got := l.create("later", roster.Placement{}); got != "d0" {
			t.Errorf("got disk %s, want the one whose limit was lifted", got)
		}
	})
}

func TestStatusNamesTheDiskOfEachCopyAndOmitsAHungOne(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.Start(0, 1, 2)
		l.linked()
		disk := l.create("v", roster.Placement{})
		before, figures := l.figures()
		if got := before.ClusterVolume("v").Disks; len(got) != 3 || got[0].Disk != disk || got[1].Disk != disks.Data || figures[disk].SizeBytes != driveBytes {
			t.Errorf("got %+v and %+v, want a's copy on %s", got, figures, disk)
		}
		idle := map[string]string{"d0": "d1", "d1": "d0"}[disk]
		l.drives[idle].Hang()
		began := time.Now()
		if l.figures(); time.Since(began) > time.Second {
			t.Errorf("the status took %v", time.Since(began))
		}
		l.state(idle, disks.Hung)
		after, figures := l.figures()
		if figures[idle].State != client.DiskFailed || figures[idle].Next == "" || len(after.Capacity.Uncounted) != 1 || after.Capacity.Uncounted[0].Name != "a/"+idle {
			t.Errorf("got %+v and %+v", figures[idle], after.Capacity)
		}
	})
}
