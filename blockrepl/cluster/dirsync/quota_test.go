package dirsync_test

import (
	"errors"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The rival has lost its lock, and has stored its volume at a majority without this server.
func TestReservationSeesARivalThatCameAfterItsFirstCheck(t *testing.T) {
	dirsync.InClusterWithShop(t, func(t *testing.T, d *dirsync.Directory, addElsewhere func(string)) {
		rival := sync.OnceFunc(func() { addElsewhere("shop-a") })
		ledger := quota.Ledger{Directory: d, Now: func() time.Time {
			rival()
			return time.Now()
		}}
		own := directory.Volume{ID: record.VolumeID{2}, Naming: directory.Naming{Name: "shop-b", State: directory.New}}
		_, err := ledger.Reserve(t.Context(), false, own)
		_, refused := errors.AsType[*directory.QuotaError](err)
		if got := quota.Charged(d.Metadata(), dirsync.Shop, time.Now()); !refused || len(got) != 1 {
			t.Errorf("got %v, and the project has %+v", err, got)
		}
	})
}

func TestStoredProjectsAreRead(t *testing.T) {
	metadata, err := dirsync.Read("testdata/projects", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	want := dirsync.Shop
	want.Quota = client.ProjectQuota{SizeBytes: 1 << 30, Volumes: 2, Snapshots: 3, IOPS: 400, BandwidthBytes: 5 << 20}
	if got, _ := metadata.ProjectOfVolume(record.VolumeID{1}); !reflect.DeepEqual(got, want) {
		t.Errorf("the removed volume is in %+v, want %+v", got, want)
	}
	wantUse := client.ProjectUse{SizeBytes: 9 << 20, Volumes: 2, Snapshots: 2}
	if got := quota.Total(quota.Charged(metadata, want, time.Date(2031, 1, 1, 0, 0, 0, 0, time.UTC))); got != wantUse {
		t.Errorf("the use is %+v, want %+v", got, wantUse)
	}
}
