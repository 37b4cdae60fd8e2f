package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestSlaveTakesOverWithEveryWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		want := make([]byte, 1<<20)
		for range 100 {
			p := servertest.Noise(r, 512*(1+r.IntN(16)))
			off := r.IntN(len(want) - len(p))
			cl.Write(int64(off), p)
			copy(want[off:], p)
		}
		c.Kill(0)
		began := time.Now()
		rep, err := c.Promote(1, replica.Promote{OldMasterDead: true})
		if err != nil {
			t.Fatalf("promote: %v (%+v)", err, rep)
		}
		cl = c.Connect(1, "client")
		// With "suspend" the dead server is still waited for; only the operator lets it go.
		c.Await(1, "master", func(s VolumeStatus) bool { return s.Role == "master" })
		if st := c.Status(1); len(st.InSync) == 3 {
			if err := c.Forget(1, "a", false); err != nil {
				t.Fatalf("forget: %v", err)
			}
		}
		cl.WantRead(0, want)
		cl.Write(0, []byte("taken over"))
		t.Logf("first write after %v", time.Since(began))
		copy(want, "taken over")
		c.ConnectAs(2, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, want)

		c.Start(0)
		c.AwaitHealthy(0, 1, 2)
		if st := c.Status(0); st.Role != "slave" || st.Master != "b" {
			t.Fatalf("old master came back as %s under %s", st.Role, st.Master)
		}
		c.ConnectAs(0, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, want)
		c.EqualImages(0, 1, 2)
	})
}

func TestGracefulSwitchover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, servertest.Patient)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		p := bytes.Repeat([]byte("p"), 4096)
		cl.Write(0, p)
		rep, err := c.Promote(2, replica.Promote{DryRun: true})
		if err != nil || !rep.Graceful || !rep.Allowed {
			t.Fatalf("dry run: %+v, %v", rep, err)
		}
		if _, err := c.Promote(2, replica.Promote{}); err != nil {
			t.Fatalf("promote: %v", err)
		}
		c.Await(2, "master", func(s VolumeStatus) bool { return s.Role == "master" && s.State == StateHealthy })
		cl.Write(4096, p) // through the old master, which forwards now
		c.ConnectAs(2, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, append(p, p...))
		c.EqualImages(0, 1, 2)
	})
}

func TestStopHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, servertest.Patient)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		p := bytes.Repeat([]byte("p"), 4096)
		cl.Write(0, p)
		c.AwaitHealthy(0, 1, 2)
		began := time.Now()
		c.Stop(0, true)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("stop took %v", took)
		}
		if err := cl.Change(volume.OpWrite, 0, p, 0); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("write at a stopped server: got %v, want ErrAborted", err)
		}
		var at int
		for _, i := range []int{1, 2} {
			if st := c.Status(i); st.Role == "master" || st.Role == "candidate" {
				at = i
			}
		}
		if at == 0 {
			t.Fatalf("nobody took over: %+v, %+v", c.Status(1), c.Status(2))
		}
		// The stopped server is still waited for, by writes and by the reads' leases.
		c.Start(0)
		c.ConnectAs(at, volume.ClientInfo{Identity: "reader", ReadOnly: true}).WantRead(0, p)
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
	})
}

func TestSilentSlaveSuspendsWritesUntilForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, servertest.Patient)
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.Kill(2)
		done := make(chan error, 1)
		go func() { done <- cl.Change(volume.OpWrite, 4096, servertest.Noise(r, 4096), 0) }()
		c.Await(0, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
		select {
		case err := <-done:
			t.Fatalf("a write was answered without an in-sync server: %v", err)
		default:
		}
		if err := c.Forget(0, "c", false); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		for range 50 {
			cl.Write(int64(512*r.IntN(1000)), servertest.Noise(r, 4096))
		}
		c.Start(2)
		c.AwaitHealthy(0, 1, 2)
		if st := c.Status(2); st.Counters["resync_bytes"] != 0 {
			t.Errorf("a short absence led to a resync")
		}
		c.EqualImages(0, 1, 2)
	})
}

// The options of a volume could not be changed once it existed, whatever the
// configuration said.
func TestVolumeOptionsReachAllServersAndPersist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		r := servertest.Seeded(t)
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.AwaitHealthy(0, 1)
		set, err := servertest.APIOf(c.Servers[0]).SetUnchecked(t.Context(), "vol0", client.SetRequest{OnDegraded: "continue", KeepBytes: 12345678})
		if err != nil || set.OnDegraded != "continue" || set.KeepBytes != 12345678 {
			t.Fatalf("set: %+v, %v", set, err)
		}
		c.Await(1, "aware of the new options", func(s VolumeStatus) bool { return s.OnDegraded == "continue" && s.KeepBytes == 12345678 })
		c.Kill(1)
		cl.Write(4096, servertest.Noise(r, 4096)) // continues alone
		c.Kill(0)
		c.Start(0, 1)
		for i := range 2 {
			c.Await(i, "still so", func(s VolumeStatus) bool {
				return s.State == StateHealthy && s.OnDegraded == "continue" && s.KeepBytes == 12345678
			})
		}
		c.EqualImages(0, 1)
	})
}

// A resync sends only the differing blocks, while a client keeps writing.
func TestServerAwayBeyondKeepIsResyncedUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, servertest.Patient)
		c.Volume.Keep = 1 << 20
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		base := servertest.Noise(r, 8<<20)
		for off := 0; off < len(base); off += 1 << 20 {
			cl.Write(int64(off), base[off:off+1<<20])
		}
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2) // unapplied records would count as differences
		c.Kill(2)
		if err := c.Forget(0, "c", false); err != nil {
			t.Fatal(err)
		}
		const changed, loaded = 1<<20 + 64<<10, 1 << 20 // bytes
		for range 200 {
			cl.Write(int64(4096*r.IntN(256)), servertest.Noise(r, 64<<10))
		}
		// The checkpoint lets records go.
		c.Await(0, "trimmed", func(s VolumeStatus) bool { return s.FirstKept > 100 })
		c.Start(2)
		stop := make(chan struct{})
		written := make(chan int)
		go func() {
			n := 0
			for {
				select {
				case <-stop:
					written <- n
					return
				case <-time.After(time.Millisecond):
					p := bytes.Repeat([]byte(fmt.Sprint(n)), 512)
					if err := cl.Change(volume.OpWrite, int64(12<<20+4096*n%loaded), p, 0); err != nil {
						t.Errorf("write %d: %v", n, err)
					}
					n++
				}
			}
		}()
		c.Await(2, "resynced", func(s VolumeStatus) bool { return s.State == StateHealthy })
		close(stop)
		t.Logf("%d writes continued during the resync", <-written)
		st := c.Status(0)
		if n := st.Counters["resync_bytes"]; n < changed/2 || n > changed+loaded {
			t.Errorf("resync sent %d bytes, want about the %d that differ and at most %d", n, changed, changed+loaded)
		}
		c.EqualImages(0, 1, 2)
	})
}

func (c *cluster) verify(i int, repair bool) client.VerifyReport {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
	defer cancel()
	rep, err := c.Vol(i).Verify(ctx, client.VerifyRequest{Repair: repair})
	if err != nil {
		c.T.Fatalf("verify: %v", err)
	}
	return rep
}

func TestVerifyFindsAndRepairsRotUnderLoad(t *testing.T) {
	c := newCluster(t, 2, servertest.Patient)
	r := servertest.Seeded(t)
	c.Start(0, 1)
	cl := c.Connect(0, "client")
	for off := int64(0); off < servertest.VolumeSize; off += 1 << 20 {
		cl.Write(off, servertest.Noise(r, 1<<20))
	}
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			default:
				p := bytes.Repeat([]byte(fmt.Sprint(n)), 512)
				if err := cl.Change(volume.OpWrite, int64(4096*(n%256)), p, 0); err != nil {
					t.Errorf("write %d: %v", n, err)
					return
				}
			}
		}
	}()
	if rep := c.verify(1, false); rep.DifferentBytes != 0 || rep.ComparedBytes != servertest.VolumeSize {
		t.Errorf("equal images: %+v", rep)
	}
	c.flip(1, 5<<20+77)
	c.flip(0, 9<<20)
	rot(t, c, 1, 9<<20+4096)
	where := []client.DifferentExtent{{Offset: 5 << 20, Length: 4096}, {Offset: 9 << 20, Length: 8192}}
	if rep := c.verify(1, false); rep.DifferentBytes != 3*4096 || !rep.Repaired || !slices.Equal(rep.Different, where) || rep.Copies[0].WrongBytes != 4096 {
		t.Errorf("three rotten blocks: %+v", rep)
	}
	if rep := c.verify(1, true); rep.DifferentBytes != 0 {
		t.Errorf("after repair: %+v", rep)
	}
	close(stop)
	<-ended
	c.EqualImages(0, 1)
}

// rot flips a bit of a server's image behind its back, in a block without a sum.
func rot(t *testing.T, c *cluster, i int, off int64) {
	t.Helper()
	if err := c.Vol(i).Image.Forget(off, 1); err != nil {
		t.Fatal(err)
	}
	c.flip(i, off)
}

// flip flips a bit of a server's image behind its back.
func (c *cluster) flip(i int, off int64) {
	t := c.T
	t.Helper()
	f, err := os.OpenFile(c.Vol(i).Path(), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, off); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 4
	if _, err := f.WriteAt(b, off); err != nil {
		t.Fatal(err)
	}
}

func TestServerAwayWithinKeepCatchesUpUnderLoad(t *testing.T) {
	c := newCluster(t, 3, func(o *Options) {
		servertest.Patient(o)
		o.RingBytes = 256 << 10
	})
	r := servertest.Seeded(t)
	c.Start(0, 1, 2)
	cl := c.Connect(0, "client")
	cl.Write(0, servertest.Noise(r, 4096))
	c.AwaitHealthy(0, 1, 2)
	c.Kill(2)
	if err := c.Forget(0, "c", false); err != nil {
		t.Fatal(err)
	}
	for range 40 {
		cl.Write(int64(4096*r.IntN(256)), servertest.Noise(r, 256<<10))
	}
	c.Start(2)
	for n := 0; c.Status(2).State != StateHealthy; n++ {
		cl.Write(int64(4096*(n%2048)), bytes.Repeat([]byte(fmt.Sprint(n)), 512))
		if n > 100000 {
			t.Fatal("never caught up")
		}
	}
	if n := c.Status(0).Counters["resync_bytes"]; n != 0 {
		t.Errorf("%d bytes were resynced", n)
	}
	c.AwaitHealthy(0, 1, 2)
	c.EqualImages(0, 1, 2)
}

// Reads waited, as writes do, until a server that was stopped gracefully was back.
func TestReadsContinueWhileAServerIsStoppedGracefully(t *testing.T) {
	r := servertest.Seeded(t)
	inBubble(t, 3, nil, func(_ *testing.T, c *cluster) { // its last words must go out within leaveTimeout
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		one := servertest.Noise(r, 4096)
		cl.Write(0, one)
		c.AwaitHealthy(0, 1, 2)
		c.Stop(1, false)
		c.Await(0, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
		cl.WantRead(0, one)
		c.Start(1)
		c.AwaitHealthy(0, 1, 2)
		cl.Write(0, one)
	})
}
