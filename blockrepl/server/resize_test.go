package server_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// useGrowableImages gives servers images that can have any size: what an image is that the
// program itself opens. Its writes wait for hold.
func (c *cluster) useGrowableImages(ids string, hold func()) {
	change := c.Change
	c.Change = func(o *Options) {
		if change != nil {
			change(o)
		}
		if !strings.Contains(ids, o.ID.String()) {
			return
		}
		o.OpenImage = func(i image.Options) (*image.Image, error) {
			i.OpenFile = func() (image.File, error) {
				f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
				return &slow{f, hold}, err
			}
			return image.Open(i)
		}
	}
}

// slow is an image file whose writes wait.
type slow struct {
	image.File
	hold func()
}

func (s *slow) WriteAt(p []byte, off int64) (int, error) {
	s.hold()
	return s.File.WriteAt(p, off)
}

func (c *cluster) resize(i int, size int64, force bool) (client.ResizeReport, error) {
	return servertest.Command[client.ResizeReport](c.T.Context(), c.Vol(i), "resize", fmt.Sprintf(`{"size_bytes":%d,"ignore_space":%t,"no_majority":%[2]t}`, size, force))
}

func (c *cluster) wantRefused(err error, words ...string) {
	c.T.Helper()
	var refusal *client.CommandError
	if !errors.As(err, &refusal) || refusal.Code != client.CodeRefused {
		c.T.Fatalf("resize: %v, want a refusal", err)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			c.T.Errorf("the refusal lacks %q: %v", word, err)
		}
	}
}

// Only the asked server's image was looked at: a size that another server's cannot
// have was numbered, and that server failed for good.
func TestResizeIsRefusedIfAPeerCannotGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, servertest.Patient)
		c.useGrowableImages("ac", func() {})
		c.startLinked(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.AwaitLinks(0, 1, 2)
		for asked := range 3 { // b itself, the master, another slave
			for _, force := range []bool{false, true} {
				rep, err := c.resize(asked, record.MaxSize, force)
				if err == nil && force && rep.Warning != "" {
					t.Skip("a file system without a largest file: ", rep.Warning)
				}
				c.wantRefused(err, "server b: resize image")
			}
		}
		cl := c.Connect(1, "client")
		cl.Write(0, bytes.Repeat([]byte("1"), 512))
		for i := range 3 {
			c.Await(i, "as it was", func(s VolumeStatus) bool { return s.State == StateHealthy && s.SizeBytes == servertest.VolumeSize })
		}
	})
}

func TestResizeBeyondAPeersSpaceNeedsForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, servertest.Patient)
		c.useGrowableImages("a", func() {})
		c.startLinked(0, 1)
		c.AwaitHealthy(0, 1)
		u, err := c.Vol(1).Image.Usage()
		if err != nil {
			t.Fatal(err)
		}
		size := (u.Allocated+u.Free)>>30<<30 + 16<<30
		_, err = c.resize(0, size, false)
		c.wantRefused(err, "server b: the file system of image", "MiB", "add --ignore-space if")
		rep, err := c.resize(0, size, true)
		if err != nil || !strings.Contains(rep.Warning, "server b") {
			t.Fatalf("with force: %+v, %v, want a warning that names b", rep, err)
		}
		for i := range 2 {
			c.Await(i, "resized", func(s VolumeStatus) bool { return s.SizeBytes == size })
		}
	})
}

// With one server down the volume continues under "continue", and so does a resize, by
// the operator's word that the absent one will be able to follow.
func TestResizeWithoutAnAbsentServerNeedsForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Volume.OnDegraded = roster.Continue
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		c.Await(0, "alone", func(s VolumeStatus) bool { return len(s.InSync) == 1 })
		_, err := c.resize(0, 2*servertest.VolumeSize, false)
		c.wantRefused(err, "server b: there is no link to that server", "add --no-majority if")
		if rep, err := c.resize(0, 2*servertest.VolumeSize, true); err != nil || !strings.Contains(rep.Warning, "server b") {
			t.Fatalf("with force: %+v, %v, want a warning that names b", rep, err)
		}
		c.Start(1)
		c.Await(1, "followed", func(s VolumeStatus) bool { return s.State == StateHealthy && s.SizeBytes == 2*servertest.VolumeSize })
	})
}

// The master may have the link that a slave lacks, and so the better answer.
func TestResizeAtAnUnlinkedSlaveDefersToTheMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(1)
		synctest.Wait() // b stays in sync, since the policy is suspend
		slave := c.Operator(2)
		slave.Server = "c" // otherwise it would pass the request to the master
		_, err := slave.Resize(t.Context(), c.Volume.Name, client.ResizeRequest{SizeBytes: 2 * servertest.VolumeSize, IgnoreSpace: true, NoMajority: true})
		c.wantRefused(err, "server b: there is no link to that server from here, ask the master a")
		for _, asked := range []int{0, 2} {
			_, err = c.resize(asked, 2*servertest.VolumeSize, false)
			c.wantRefused(err, "server b: there is no link to that server", "add --no-majority if")
		}
	})
}

func TestResizeDoesNotWaitForASilentServer(t *testing.T) {
	c := newCluster(t, 2, nil)
	var on atomic.Bool
	held, let := make(chan struct{}, 1), make(chan struct{})
	free := sync.OnceFunc(func() { close(let) })
	t.Cleanup(free)
	c.useGrowableImages("b", func() {
		if on.Load() {
			held <- struct{}{}
			<-let
		}
	})
	c.Start(0, 1)
	c.AwaitHealthy(0, 1)
	cl := c.Connect(0, "client")
	c.EqualImages(0, 1)
	on.Store(true)
	cl.Write(0, bytes.Repeat([]byte("1"), 512))
	<-held // b's image is busy with it
	on.Store(false)
	const silent = "server b: that server did not answer within 1s"
	_, err := c.resize(0, 2*servertest.VolumeSize, false)
	c.wantRefused(err, silent)
	answered := func() (err error) { // on a machine that stalls b looks silent when it is not
		for range 10 {
			if _, err = c.resize(0, 2*servertest.VolumeSize, false); err == nil || !strings.Contains(err.Error(), silent) {
				break
			}
		}
		return err
	}
	c.wantRefused(answered(), "server b: that server's image is being examined for another resize") // for the first question
	free()
	c.Await(1, "applied, and the first question answered", func(s VolumeStatus) bool {
		answers, _ := c.Vol(0).AskSize(t.Context(), 2*servertest.VolumeSize)
		return s.Applied == s.Last && len(answers) == 2 && answers[1].OK
	})
	if err := answered(); err != nil {
		t.Errorf("resize when b answers again: %v", err)
	}
}

// Requests wait for a master, so a client must be let in although there is none.
func TestClientIsAdmittedWithoutAMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Await(1, "created there, too", func(s VolumeStatus) bool { return s.Applied > 0 })
		c.Kill(0)
		c.Await(1, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
		cl := c.Connect(1, "client")
		if got := cl.Size(); got != servertest.VolumeSize {
			t.Errorf("b offers %d bytes, want %d", got, servertest.VolumeSize)
		}
	})
}
