package restorer_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
)

// The volume grew after the newest base: the size that a restore needs is named before anything is read.
func TestRestoreIntoASmallVolumeNamesTheSizeAtOnce(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	with := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
	}
	servertest.InBubble(t, 1, with, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 4 << 20
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.AwaitArchive(0)
		if _, err := servertest.Command[client.ResizeReport](t.Context(), c.Vol(0), "resize", `{"size_bytes":8388608}`); err != nil {
			t.Fatal(err)
		}
		if st := c.AwaitArchive(0); st.Bases != 1 {
			t.Fatalf("%+v, want one base, from before", st)
		}
	})
	servertest.InBubble(t, 1, func(o *server.Options) { o.Rand = rand.Uint64 }, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 4 << 20
		c.Start(0)
		c.AwaitHealthy(0)
		for _, dry := range []bool{true, false} {
			_, err := restorer.New(populate.New(servertest.ServerOf(c.Vol(0))), nil).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: store.String()}, DryRun: dry})
			if err == nil || !strings.Contains(err.Error(), "blockrepl volume resize vol0 8388608") {
				t.Errorf("restore, dry %v: %v; want the size that it needs", dry, err)
			}
		}
	})
}

func TestRefusalOfAVolumeInUseAdvisesAWholeRollbackCommand(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		_, err := restorer.New(populate.New(servertest.ServerOf(c.Vol(0))), nil).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{})
		if err == nil || !strings.Contains(err.Error(), "blockrepl snapshot rollback vol0@") {
			t.Errorf("got %v", err)
		}
	})
}

// Bug: the code was "refused", although all content had been written.
func TestRestoreWhoseLastStepIsRefusedIsIncomplete(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, _ *archivetest.Bucket) {
		c.Must(c.Operator(0).Create(t.Context(), "new.partial", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}}))
		c.Before("create-clone", func() {}, "create-clone") // the servers refuse this step
		_, err := c.Operator(0).FromArchive(t.Context(), "new.partial", client.FromArchiveRequest{Volume: "vol0", As: &client.FinalVolume{Name: "new"}})
		wantCode(t, err, client.CodeIncomplete, "the last step has failed")
	})
}

// Bug: the manifest could come first. The restored volume then counted as a stranger, which made its name ambiguous.
func TestRestoredVolumeEntersTheArchiveOnlyWithItsOrigin(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		wantVolumes := func(want int) {
			t.Helper()
			time.Sleep(10 * time.Minute) // virtual time
			store, _ := b.Copy()
			if all, err := inventory.ReadCatalog(t.Context(), store, nil); err != nil || len(all.Entries) != want {
				t.Fatalf("the archive has %+v (%v), want %d volumes", all, err, want)
			}
		}
		c.Before("create-clone", func() { b.SetFaults(archivetest.Faults{Denies: objstore.DescriptionsDir}, 0, 1) })
		c.Must(c.Operator(0).StartRestoreJob(t.Context(), client.RestoreJobRequest{SourceUUID: c.Vol(0).UUID().String(), Volume: "new"}))
		wantVolumes(1)
		b.SetFaults(archivetest.Faults{}, 0, 1)
		wantVolumes(2)
	})
}

func TestRestoreNeedsSpaceOnlyForTheData(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 1, func(o *server.Options) {
			o.Archive = &uploader.Options{Store: store, Every: time.Second, Bases: time.Hour}
		})
		c.Volume.Size = 1 << 30
		c.Start(0)
		conn := c.Connect(0, "db1")
		conn.Write(0, []byte("1"))
		c.AwaitArchive(0)
		conn.Write(8<<20, bytes.Repeat([]byte("compressible"), 5<<20/12+1))
		conn.Write(16<<20, make([]byte, 8<<20))
		c.AwaitArchive(0)
		plan, err := c.Operator(0).PlanRestore(t.Context(), "new", client.FromArchiveRequest{Volume: "vol0"})
		if err != nil || plan.DataBytes < 5<<20 || plan.DataBytes > 10<<20 {
			t.Fatalf("the plan has %d bytes of data: %v", plan.DataBytes, err)
		}
		q := client.CreateRequest{SizeBytes: 15 << 40, DataBytes: plan.DataBytes, DryRun: true}
		c.Must(c.Operator(0).Create(t.Context(), "new", q))
		c.Must(c.Servers[0].Healer().Reservations.Take("other", reservation.SpaceRequest{On: disks.Data, Request: placement.Request{Bytes: 1 << 60}}))
		if _, err := c.Operator(0).Create(t.Context(), "new", q); err == nil || !strings.Contains(err.Error(), "for the volume's data; add --ignore-space") {
			t.Errorf("got %v, want a lack of space", err)
		}
	})
}

func wantCode(t *testing.T, err error, code, text string) {
	t.Helper()
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != code || !strings.Contains(e.Text, text) {
		t.Errorf("got %+v, want %s with %q", e, code, text)
	}
}

// Bug: the code was "refused", although the restore had become the volume's owner.
func TestRestoreThatIsRefusedAfterItsTakeoverIsIncomplete(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, _ *archivetest.Bucket) {
		c.Must(c.Operator(0).Create(t.Context(), "new.partial", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}}))
		c.Servers[0].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if strings.HasSuffix(call.Path, "/restore-begin") {
				return replica.ErrNeedsFlag // as for a lack of space
			}
			return serve()
		})
		_, err := c.Operator(0).FromArchive(t.Context(), "new.partial", client.FromArchiveRequest{Volume: "vol0", As: &client.FinalVolume{Name: "new"}})
		wantCode(t, err, client.CodeIncomplete, "holds an unfinished restore")
	})
}

// Bug: the code was "refused", although the servers had stored the job, or its end.
func TestOvertakenStartOrCancellationOfAJobIsUnknown(t *testing.T) {
	for _, cancels := range []bool{false, true} {
		withArchive(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
			b.SetFaults(archivetest.Faults{Slow: time.Second}, 0, 1) // so that the job still runs when it is canceled
			d := c.Servers[0].Directory()
			c.Servers[1].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
				if q, ok := call.Request.(*dirsync.Request); ok && q.Durable {
					for _, e := range q.Entries {
						if row := directory.As[backupmeta.Restore](e); row != nil && row.Row == 0 && row.Ended == cancels && row.Takeovers == 0 {
							later := *row
							later.Ended = true
							later.Takeovers++
							c.Must(nil, d.Put(later.Entry()))
						}
					}
				}
				return serve()
			})
			_, err := c.Operator(0).StartRestoreJob(t.Context(), client.RestoreJobRequest{SourceUUID: c.Vol(0).UUID().String(), Volume: "new"})
			if cancels {
				c.Must(nil, err)
				_, err = c.Operator(0).CancelRestoreJobs(t.Context(), client.CancelRestoreJobsRequest{})
			}
			wantCode(t, err, client.CodeTimeout, dirsync.ErrOvertaken.Error())
		})
	}
}
