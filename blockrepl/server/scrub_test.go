package server_test

import (
	"bytes"
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// wantOldContent expects content at the oldest snapshot of server i.
func (l *lab) wantOldContent(i int, want []byte) {
	l.T.Helper()
	got, t := make([]byte, len(want)), l.Vol(i).PointInTime()
	if err := t.OldContentAt(l.T.Context(), t.Snapshots()[0].Seq, got, 0); err != nil || !bytes.Equal(got, want) {
		l.T.Errorf("the snapshot of server %d has other content: %v", i, err)
	}
}

// put writes to the volume, and to the expected data.
func (l *lab) put(c *servertest.Conn, off int64, p []byte) {
	c.Write(off, p)
	copy(l.data[off:], p)
}

func TestReadsRepairRotInDifferentBlocksOfAllCopies(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		var readers sync.WaitGroup
		for i := range 3 {
			l.flip(i, 70000+int64(i)*4096)
			l.flip(i, 500000+int64(i)*4096)
		}
		for i := range 3 {
			c := l.ConnectAs(i, volume.ClientInfo{Identity: "reader", ReadOnly: true})
			readers.Go(func() { c.WantRead(0, l.data) })
		}
		readers.Wait()
		l.wantIntact(0, 1, 2)
		l.AwaitHealthy(0, 1, 2)
		l.awaitEvent(1, client.EventRepaired, "")
		l.Stop(1, true)
		l.Start(1)
		if want := `blockrepl_volume_repaired_blocks_total{cluster="lab",volume="vol0"} 2`; !strings.Contains(l.Page(1, "/metrics"), want) {
			t.Errorf("metrics lack %s", want)
		}
	})
}

// Each partial write makes the copies differ in number, and the first leaves the block without a sum to check against.
func TestBlockThatIsWrittenAllTheTimeIsRepaired(t *testing.T) {
	for damaged := range 2 {
		withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
			l.flip(damaged, 8192+3000)
			ctx, stop := context.WithCancel(t.Context())
			w := l.Connect(0, "writer")
			var writer sync.WaitGroup
			writer.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					l.put(w, 8192, bytes.Repeat([]byte{byte(n)}, 512))
					time.Sleep(time.Millisecond)
				}
			})
			want := bytes.Clone(l.data[8192+512:][:3584])
			time.Sleep(100 * time.Millisecond)
			l.ConnectAs(damaged, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(8192+512, want)
			stop()
			writer.Wait()
			l.EqualImages(0, 1)
			l.wantIntact(0, 1)
		})
	}
}

func TestRepairRedoesTheWritesThatAPeerLacks(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		l.flip(0, 8192+3000)
		l.Vol(1).Applier.Pause()
		c := l.Connect(0, "client")
		l.put(c, 8192, []byte("new"))
		c.WantRead(0, l.data)
		// The image keeps a write to a block that is already damaged. If a block rots after a write, only the journal has the write.
		l.put(c, 65536, []byte("newer"))
		c.WantRead(0, l.data)
		l.flip(0, 65536+3000)
		c.WantRead(0, l.data)
		l.Vol(1).Applier.Resume()
	})
}

func TestRepairWaitsForTheWritesThatAPeerHasApplied(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		if err := l.Vol(1).Image.MarkBad(8192, 4096); err != nil {
			t.Fatal(err)
		}
		before := bytes.Clone(l.data)
		l.Vol(1).Applier.Pause()
		c := l.Connect(0, "client")
		l.put(c, 8192, []byte("new"))
		c.WantRead(0, l.data)
		if l.Vol(1).Image.ReadAt(make([]byte, 4096), 8192) == nil {
			t.Errorf("b took a block from its future; the old one was %q", before[8192:][:3])
		}
		l.Vol(1).Applier.Resume()
		l.ConnectAs(1, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, l.data)
	})
}

func TestSnapshotStaysRightWhenTheImageRotsUnderIt(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		l.Snapshot(0, "monday")
		l.EqualImages(0, 1)
		before := bytes.Clone(l.data)
		l.flip(0, 70000)
		l.flip(1, 80000)
		l.flip(1, 900000)
		l.Vol(1).Applier.Pause() // so a has overwritten the block that b needs
		c := l.Connect(0, "client")
		l.put(c, 65536, make([]byte, 65536))
		c.WantRead(0, l.data)
		l.Vol(1).Applier.Resume()
		l.equalUpTo(1, 0)
		l.wantOldContent(0, before)
		l.wantOldContent(1, before)
	})
}

// equalUpTo waits until server i has applied all that another has.
func (l *lab) equalUpTo(i, other int) {
	l.T.Helper()
	l.Await(i, "applied", func(s VolumeStatus) bool { return s.Applied >= l.Status(other).Applied })
}

func TestLostBlockFailsAloneTravelsAsLostAndHealsByAWrite(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		for i := range 3 {
			l.flip(i, 70000)
		}
		wantLost := func(i int) {
			t.Helper()
			c := l.ConnectAs(i, volume.ClientInfo{Identity: "reader", ReadOnly: true})
			defer c.Close()
			err := c.ReadAt(t.Context(), make([]byte, 512), 69632)
			if _, ok := errors.AsType[*image.DamageError](err); !ok || errors.Is(err, volume.ErrAborted) {
				t.Errorf("read at server %d: %v", i, err)
			}
			c.WantRead(0, l.data[:69632])
			c.WantRead(73728, l.data[73728:])
			if st := l.Status(i); st.State != StateDegraded || !strings.Contains(st.Reason, "4096 bytes at 69632") {
				t.Errorf("server %d is %s: %s", i, st.State, st.Reason)
			}
		}
		wantLost(0)
		if rep := l.verifyAt(1, `{"repair":true}`); rep.Repaired || rep.Copies[2].LostBytes != 4096 || rep.Next == "" {
			t.Errorf("%+v", rep)
		}
		call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"c"}`)
		time.Sleep(time.Minute)
		wantLost(3)
		l.put(l.Connect(0, "client"), 69632, bytes.Repeat([]byte("x"), 4096))
		l.AwaitHealthy(0, 1, 3)
		l.awaitIntact(0, 1, 3)
	})
}

func TestRollbackOverwritesALostBlock(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		l.Snapshot(0, "monday")
		c := l.Connect(0, "client")
		c.Write(69632, make([]byte, 4096))
		c.Leave()
		c.Close()
		l.EqualImages(0, 1)
		l.flip(0, 70000)
		l.flip(1, 70000)
		if _, err := l.rollback(0, `{"to":"monday","ignore_space":true,"disconnect":true}`); err != nil {
			t.Fatal(err)
		}
		l.Connect(0, "client").WantRead(0, l.data)
	})
}

func TestReadWaitsForTheOnlyCopyThatHasTheBlock(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.flip(0, 70000)
		l.flip(1, 70000)
		l.lose(2)
		c := l.Connect(0, "client")
		if err := c.ReadAt(t.Context(), make([]byte, 512), 69632); err == nil {
			t.Fatal("a block was read that only the dead c has")
		}
		l.Start(2)
		l.AwaitHealthy(0, 1, 2)
		l.awaitIntact(0, 1, 2)
	})
}

func TestNewCopyGetsTheBlocksThatRottedOnTheMaster(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		l.flip(0, 70000)
		l.lose(2)
		l.replaceC()
		l.wantIntact(0, 1, 3)
	})
}

func TestRotInASampledBlockKeepsTheImageTrusted(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		c := l.Connect(0, "client")
		for i := range int64(4) {
			l.put(c, i<<16, []byte("sampled"))
			l.EqualImages(0, 1)
		}
		l.rotWhileDown(1, 0)
		l.AwaitHealthy(0, 1)
		l.ConnectAs(1, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, l.data)
		if s := l.Status(1).Scrub; s.RepairedBlocks != 1 {
			t.Errorf("b was resynced instead of repaired: %+v", s)
		}
	})
}

func TestRepairedCopyLeadsOnlyIfNoOtherDoes(t *testing.T) {
	for how, leave := range map[string]func(*lab){
		"stop":  func(l *lab) { l.Stop(0, true) },
		"kill":  func(l *lab) { l.Kill(0) },
		"drain": func(l *lab) { call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a"}`) },
	} {
		withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
			l.flip(1, 70000)
			l.verify(1, false)
			leave(l)
			time.Sleep(10 * time.Second)
			if master := l.Status(1).Master; master != "c" {
				t.Errorf("%s: the master is %s, want c", how, master)
			}
		})
	}
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"on_degraded":"continue"}`)
		l.flip(1, 70000)
		l.verify(1, false)
		l.Stop(0, true)
		if st := l.Status(1); st.Role != "master" {
			t.Errorf("the only successor did not take over: %s", st.Reason)
		}
	})
}

func TestRottingDiskIsReplacedWithoutLosingItsGoodBlocks(t *testing.T) {
	for rotting := range 2 {
		withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
			call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"heal_after_seconds":600}`)
			l.flip(1-rotting, 900000) // only the rotting disk has this block
			l.flip(2, 900000)
			c := l.ConnectAs(rotting, volume.ClientInfo{Identity: "reader", ReadOnly: true})
			for range 10 {
				l.flip(rotting, 70000)
				c.WantRead(65536, l.data[65536:][:8192])
			}
			if st := l.Status(rotting); st.State != StateDegraded || !st.Scrub.Rotting {
				t.Errorf("%s, %+v", st.State, st.Scrub)
			}
			time.Sleep(time.Minute)
			if v := l.poll(2); len(v.InSync) != 3 || strings.Contains(strings.Join(v.InSync, ""), l.Addrs[rotting].ID.String()) {
				t.Fatalf("in sync: %v; move %+v", v.InSync, v.Move)
			}
			l.wantIntact(3)
		})
	}
}

// A mount of the image changes scattered blocks once, and clients find them one by one. A rotting disk damages them one by
// one.
func TestOnlyNewDamageCondemnsADisk(t *testing.T) {
	for _, atOnce := range []bool{true, false} {
		withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
			call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"scrub_every_seconds":0}`)
			const blocks, apart = 10, 3 * 4096
			for b := int64(0); atOnce && b < blocks; b++ {
				l.flip(1, b*apart)
			}
			c := l.ConnectAs(1, volume.ClientInfo{Identity: "reader", ReadOnly: true})
			for b := range int64(blocks) {
				if !atOnce {
					l.flip(1, b*apart)
				}
				c.WantRead(b*apart, l.data[b*apart:][:4096])
				time.Sleep(11 * time.Second)
			}
			if s := l.Status(1).Scrub; s.RepairedBlocks != blocks || s.Rotting == atOnce {
				t.Errorf("damaged at once: %v; %+v", atOnce, s)
			}
		})
	}
}

func TestScrubRunsByItselfUnlessItIsOff(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"scrub_every_seconds":0}`)
		l.flip(2, 70000)
		l.withoutSums(1)
		time.Sleep(3 * time.Minute)
		if l.intact(2) {
			t.Error("a scrub ran although it is off")
		}
		call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"scrub_every_seconds":60}`)
		for range 2 {
			time.Sleep(70 * time.Second)
			l.wantIntact(2)
			l.flip(2, 500000)
		}
	})
}

// slowReads is an image's file in which a read of a MiB takes 30 ms.
type slowReads struct{ image.File }

func (f slowReads) ReadAt(p []byte, off int64) (int, error) {
	time.Sleep(time.Duration(len(p)>>20) * 30 * time.Millisecond)
	return f.File.ReadAt(p, off)
}

func TestScrubYieldsToClientsAndResumesAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, func(o *Options) {
			files := o.Files.(datadirtest.Files)
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := files.Image(i.Path)
					return slowReads{f}, err
				}
				return image.Open(i)
			}
		})
		c.Volume.Size = 64 << 20
		c.Start(0)
		cl := c.Connect(0, "client")
		if _, err := servertest.Command[client.SetReport](t.Context(), c.Vol(0), "set", `{"scrub_every_seconds":20}`); err != nil {
			t.Fatal(err)
		}
		var began time.Time
		for done := int64(0); done < 32<<20; time.Sleep(200 * time.Millisecond) {
			for range 50 {
				cl.Read(0, 512)
			}
			if done = c.Status(0).Scrub.DoneBytes; done == 0 {
				began = time.Now()
			}
		}
		if took := time.Since(began); took < 1500*time.Millisecond {
			t.Errorf("32 MiB took %v beside a client", took)
		}
		cl.Close()
		c.Stop(0, false)
		c.Start(0)
		for st := c.Status(0).Scrub; st.Checked.IsZero(); st = c.Status(0).Scrub {
			if st.DoneBytes < 32<<20 {
				t.Fatalf("the scrub began anew: %+v", st)
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
}

// rotWhileDown stops server i gracefully, changes its image at the offsets, and starts it again.
func (l *lab) rotWhileDown(i int, offs ...int64) {
	l.T.Helper()
	path := l.imagePath(i)
	l.Stop(i, true)
	defer l.Start(i)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		l.T.Fatal(err)
	}
	defer f.Close()
	for _, off := range offs {
		if _, err := f.WriteAt([]byte("rotten"), off); err != nil {
			l.T.Fatal(err)
		}
	}
}

func TestReadersOfOneDamagedBlockCountAsOneRepair(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		const blocks = 16
		c := l.Connect(0, "client")
		for b := range int64(blocks) {
			l.flip(0, b*4096)
			var readers sync.WaitGroup
			for range 4 {
				readers.Go(func() { c.WantRead(b*4096, l.data[b*4096:][:4096]) })
			}
			readers.Wait()
		}
		if s := l.Status(0).Scrub; s.RepairedBlocks != blocks || s.Rotting {
			t.Errorf("after %d damaged blocks: %+v", blocks, s)
		}
	})
}

// An old copy of an image may differ in a single sample too, and in any number of other blocks.
func TestImageThatChangedWhileTheServerWasDownIsScrubbed(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		l.rotWhileDown(1, 0, 500000)
		time.Sleep(9 * time.Minute)
		if l.intact(1) {
			t.Error("the operator had no time to accept the change")
		}
		time.Sleep(2 * time.Minute)
		l.wantIntact(1)
		checked := l.Status(1).Scrub.Checked
		time.Sleep(11 * time.Minute)
		if s := l.Status(1).Scrub; !s.Checked.Equal(checked) {
			t.Errorf("it was scrubbed again: %+v", s)
		}
	})
}

func TestScrubUndoesNothingThatIsBeingAccepted(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		l.flip(1, 70000)
		_, err := l.Vol(1).Scrubber.Accept(t.Context(), func([]byte, int64) error {
			l.verify(0, false)
			return nil
		})
		if err != nil || l.intact(1) {
			t.Errorf("the change was undone: %v", err)
		}
	})
}

func TestCloneOfUncheckedBlocksGetsSums(t *testing.T) {
	withLab(t, 1, 1, false, func(t *testing.T, l *lab) {
		l.withoutSums(0)
		l.Snapshot(0, "gold")
		rec := httptest.NewRecorder()
		servertest.APIOf(l.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "POST", "/v1/volumes/vol0/clones?wait", strings.NewReader(`{"at":"gold","to":"test"}`)))
		clone := l.Servers[0].Volume("test")
		if clone == nil {
			t.Fatal(rec.Body)
		}
		time.Sleep(2 * time.Minute)
		if !clone.Image.HasSum(0) {
			t.Errorf("no scrub has followed: %+v", clone.Scrubber.Status())
		}
	})
}
