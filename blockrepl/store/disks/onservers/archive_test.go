package disks_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

func TestMovedCopyKeepsRecordsForTheArchiveIfItsOldDiskIsFull(t *testing.T) {
	bucket := archivetest.NewRemoteStore(t)
	inLab(t, func(t *testing.T, l *lab) {
		change := l.Change
		l.Change = func(o *server.Options) {
			change(o)
			o.Archive = &uploader.Options{Store: bucket}
		}
		l.Start(0, 1, 2)
		old := l.create("v", roster.Placement{})
		v := l.Servers[0].Volume("v")
		l.Must(l.Operator(0).DrainDisk(t.Context(), client.DiskDrainRequest{Server: "a", Disk: old}))
		l.await("the log has moved", func() bool { return v.Store().Disk != old })
		l.drives[old].Fill(0)
		time.Sleep(20 * time.Second)
		kept := make(chan bool)
		v.OnLoop(func() {
			defer v.Tailer().CancelTrim()
			unarchived := v.Journal().Last().Seq + 1
			kept <- v.Tailer().LimitTrim(unarchived) < unarchived
		})
		if !<-kept {
			t.Error("a record may be trimmed before it is archived")
		}
	})
}
