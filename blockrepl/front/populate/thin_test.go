package populate_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A thin disk has a block of data in every thinApart bytes.
const thinBytes, thinApart = 8 << 20, 256 << 10

// thinDisk returns the content of a thin disk.
func thinDisk(t *testing.T) []byte {
	disk, r := make([]byte, thinBytes), servertest.Seeded(t)
	for off := image.BlockBytes; off < thinBytes; off += thinApart {
		copy(disk[off:], servertest.Noise(r, image.BlockBytes))
	}
	return disk
}

// wantThin checks that a volume of the first server holds a thin disk, and has blocks only for its data.
func wantThin(c *servertest.Cluster, name string, disk []byte) {
	c.T.Helper()
	v := c.Servers[0].Volume(name)
	conn, err := v.ConnectSelf(c.T.Context(), volume.InitIdentity)
	c.Must(conn, err)
	defer conn.Close()
	got := bytes.Repeat([]byte{0xee}, len(disk))
	c.Must(nil, conn.ReadSparse(c.T.Context(), got, 0))
	if !bytes.Equal(got, disk) {
		c.T.Errorf("%s has other content", name)
	}
	var stored, data int64
	for x, err := range v.Image.Stored(record.Extent{Hi: thinBytes}, 0) {
		c.Must(x, err)
		stored += x.Len()
	}
	for x, err := range conn.Data(c.T.Context(), record.Extent{Hi: thinBytes}) {
		c.Must(x, err)
		data += x.Len()
	}
	if want := int64(thinBytes / thinApart * image.BlockBytes); data != want || stored != want {
		c.T.Errorf("%s has %d bytes of data in %d bytes of blocks, want %d", name, data, stored, want)
	}
}

func TestEveryWayToFillAVolumeKeepsItThin(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 1, func(o *server.Options) {
			o.Volumes, o.Archive = nil, &uploader.Options{Store: store, Every: time.Second, Bases: time.Hour}
		})
		c.Start(0)
		ctx, operator, disk := t.Context(), c.Operator(0), thinDisk(t)
		create := func(name string) {
			c.Must(operator.Create(ctx, name, client.CreateRequest{SizeBytes: thinBytes, Backup: new(name == "vol0")}))
		}

		file := filepath.Join(t.TempDir(), "disk")
		c.Must(nil, os.WriteFile(file, disk[:thinBytes-thinApart/2], 0o600))
		c.Must(nil, os.Truncate(file, thinBytes))
		create("loaded")
		c.Must(operator.Init(ctx, "loaded", client.InitRequest{Content: client.InitCopy, From: file}))
		wantThin(c, "loaded", disk)

		create("standby")
		own, err := c.Servers[0].Volume("standby").ConnectSelf(ctx, volume.InitIdentity)
		c.Must(own, err)
		content := populate.NewContent(ctx, own)
		c.Must(nil, content.Write(bytes.Repeat([]byte{1}, thinApart), 0))
		c.Must(nil, content.Write(disk, 0))
		c.Must(nil, content.Flush())
		own.Close()
		wantThin(c, "standby", disk)

		create("vol0")
		conn := c.ConnectTo(0, "vol0")
		conn.Write(0, bytes.Repeat([]byte{1}, thinApart))
		conn.Write(0, disk) // the record holds the zeroes too
		c.AwaitArchive(0)
		create("existing")
		c.Must(operator.FromArchive(ctx, "existing", client.FromArchiveRequest{Volume: "vol0"}))
		wantThin(c, "existing", disk)
		create("new.partial")
		c.Must(operator.FromArchive(ctx, "new.partial", client.FromArchiveRequest{Volume: "vol0", As: &client.FinalVolume{Name: "new"}}))
		wantThin(c, "new", disk)

		c.Snapshot(0, "before")
		c.Must(nil, conn.Change(volume.OpTrim, 0, nil, thinBytes))
		conn.Leave()
		conn.Close()
		c.Must(servertest.Command[client.RollbackReport](ctx, c.Vol(0), "rollback", `{"to":"before","ignore_space":true,"disconnect":true}`))
		wantThin(c, "vol0", disk)
	})
}

// mkfs on a large volume cost a record, and an fsync on every server, for each 2 GiB.
func TestTrimNeedsARecordOnlyIfSomeCopyFreesSpace(t *testing.T) {
	const size, piece = 1 << 40, 2 << 30
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, servertest.Patient)
		c.Volume.Size = size
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		trimAll := func(at int) (records uint64) {
			time.Sleep(time.Minute) // earlier answers expire
			conn := c.ConnectAs(at, volume.ClientInfo{Identity: "db1", Takeover: true})
			defer conn.Close()
			conn.Write(100*piece, []byte("data"))
			c.Must(nil, conn.Change(volume.OpZero, 200*piece, nil, 1<<20))
			// Only this copy has blocks here, as after it was resynced by an earlier release.
			c.Must(nil, c.Vol(2).Image.Apply([]image.Change{{Kind: record.KindWrite, Off: 300 * piece, Len: 1 << 20, Data: make([]byte, 1<<20)}}))
			before := c.Status(0).Last
			for off := int64(0); off < size; off += piece {
				c.Must(nil, conn.Change(volume.OpTrim, off, nil, piece))
				synctest.Wait()
			}
			conn.WantRead(100*piece, make([]byte, 4))
			time.Sleep(time.Second)
			for i := range c.Servers {
				if left, err := c.Vol(i).Image.Allocated(record.Extent{Hi: size}); err != nil || len(left) > 0 {
					t.Errorf("server %d keeps %v: %v", i, left, err)
				}
			}
			return c.Status(0).Last - before
		}
		for at := range 2 {
			if records := trimAll(at); records > 10 {
				t.Errorf("%d trims at server %d took %d records", size/piece, at, records)
			}
		}

		c.Hide(2, "allocated")
		time.Sleep(time.Minute)
		conn, before := c.ConnectAs(0, volume.ClientInfo{Identity: "db1", Takeover: true}), c.Status(0).Last
		for range 5 {
			c.Must(nil, conn.Change(volume.OpTrim, 0, nil, piece))
			synctest.Wait()
		}
		if records := c.Status(0).Last - before; records < 5 {
			t.Errorf("5 trims took %d records, although a copy does not say what it keeps", records)
		}
	})
}
