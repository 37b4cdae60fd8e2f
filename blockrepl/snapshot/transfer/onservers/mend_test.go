package travel_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

const blockBytes = 4096

func (l *lab) hold(name string) {
	l.Must(l.Operator(0).Snapshot(l.T.Context(), l.Volume.Name, client.SnapshotRequest{Name: name, Hold: true, Existing: true}))
}

// rot damages blocks of an image.
func (l *lab) rot(path string, blocks []int64) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	l.Must(nil, err)
	for _, n := range blocks {
		_, failed := f.WriteAt([]byte("rotten"), n*blockBytes)
		err = errors.Join(err, failed)
	}
	l.Must(nil, errors.Join(err, f.Close()))
}

// wantUnreadable checks that each snapshot on server i is right, except for the given blocks.
func (l *lab) wantUnreadable(i int, want []int64) {
	l.T.Helper()
	own := l.Vol(i).PointInTime()
	if got := len(own.Snapshots()); got != len(l.held) {
		l.T.Fatalf("%s has %d snapshots, want %d", l.Addrs[i].ID, got, len(l.held))
	}
	for _, b := range own.Snapshots() {
		v, err := own.LookAt(l.T.Context(), b.Seq)
		l.Must(nil, err)
		var got []int64
		block := make([]byte, blockBytes)
		for n := range v.Size / blockBytes {
			if v.ReadAt(block, n*blockBytes) != nil {
				got = append(got, n)
			} else if !bytes.Equal(block, l.held[b.Name][n*blockBytes:][:blockBytes]) {
				l.T.Errorf("block %d of %s is wrong on %s", n, b.Name, l.Addrs[i].ID)
			}
		}
		v.Close()
		if !slices.Equal(got, want) {
			l.T.Errorf("%s cannot read blocks %v of %s, want %v", l.Addrs[i].ID, got, b.Name, want)
		}
	}
}

// Bug: a snapshot was fetched only as a whole. So one damaged block on the returning server delayed its resync for good.
func TestSnapshotIsMendedBlockByBlockBeforeAResync(t *testing.T) {
	for name, row := range map[string]struct {
		onA, onC, lost []int64
		overwritten    bool // c stays in sync until the blocks are overwritten, and so has its damage in old contents
	}{
		"other blocks":         {onA: []int64{3, 4, 70}, onC: []int64{5, 50}},
		"one block on both":    {onA: []int64{3, 4, 70}, onC: []int64{4, 50}, lost: []int64{4}},
		"the same block":       {onA: []int64{4}, onC: []int64{4}, lost: []int64{4}},
		"both know the damage": {onA: []int64{4}, onC: []int64{4}, lost: []int64{4}, overwritten: true},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, keepLittle, func(l *lab) {
				l.write(0, 1<<20)
				for _, name := range []string{"older", "old"} {
					l.take(0, name)
					l.hold(name)
					l.write(200*blockBytes, blockBytes)
				}
				l.wantAll(2)
				l.exclude(1)
				time.Sleep(time.Minute) // past the checkpoint, or a redo would repair the blocks
				l.rot(l.Vol(0).Path(), row.onA)
				l.rot(l.Vol(2).Path(), row.onC)
				if row.overwritten {
					l.write(0, 1<<20)
					time.Sleep(time.Minute)
				}
				l.Stop(2, false)
				l.Must(nil, l.Forget(0, "c", true))
				l.write(0, 1<<20)
				l.outrun()
				l.Await(0, "aware of the damage", func(s client.VolumeStatus) bool { return s.Snapshots != nil })
				l.Start(2)
				time.Sleep(time.Minute)
				l.awaitInSync(0, 2)
				l.wantUnreadable(0, row.lost)
				l.wantUnreadable(2, row.lost)
				if got := l.Vol(0).SnapshotTransfer().Received(); got > 64<<10 {
					t.Errorf("a fetched %d bytes to mend %d blocks", got, len(row.onA))
				}
				l.servePages(0, 1000)
				l.servePages(2, 1000)
				if time.Sleep(time.Minute); l.pages.Load() > 0 {
					t.Errorf("the servers still ask each other: %d pages", l.pages.Load())
				}
			})
		})
	}
}

// Bug: one damaged block in the image of the only holder kept all other blocks of the snapshot from being fetched.
func TestMissingSnapshotIsFetchedAroundADamagedBlock(t *testing.T) {
	inLab(t, keepLittle, func(l *lab) {
		l.write(0, 1<<20)
		l.take(0, "old")
		l.hold("old")
		time.Sleep(time.Minute) // past the checkpoint
		l.rot(l.Vol(2).Path(), []int64{50})
		l.returnUnfetched(func() {
			l.write(0, 1<<20)
			l.outrun()
			l.loseSnapshotsOnAAndB()
		})
		l.servePages(2, 1000)
		time.Sleep(3 * time.Minute)
		l.awaitInSync(0, 2)
		l.wantUnreadable(0, []int64{50})
	})
}

// Bug: after five minutes at one copy, the resync gave up even a held snapshot.
func TestResyncOfTheSecondCopyWaitsUntilAPersonRemovesTheSnapshot(t *testing.T) {
	for _, route := range []string{transfer.PageRoute.Path, transfer.ReportRoute.Path} {
		inLab(t, keepLittle, func(l *lab) {
			l.soleHolder()
			l.exclude(1)
			l.returnUnfetched(l.outrun)
			l.Servers[2].Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
				if c.Path == route || c.Path == transfer.PageRoute.Path {
					return errors.New("not now")
				}
				return serve()
			})
			time.Sleep(15 * time.Minute)
			if st := l.Status(0); slices.Contains(st.InSync, "c") || !strings.Contains(st.Next, "blockrepl snapshot remove "+l.Volume.Name+"@old") {
				t.Fatalf("without %s: %v are in sync, and the advice is %q", route, st.InSync, st.Next)
			}
			l.remove(0, "old")
			l.awaitInSync(0, 2)
		})
	}
}
