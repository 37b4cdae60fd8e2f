package recovery_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

const device = mount + "/raw/v.img"

// crashOnDevice makes "v" on the device of a, by a [[volume]] table, and calls crashWithSnapshots.
func (l *lab) crashOnDevice() map[string][]byte {
	change := l.Change
	l.Change = func(o *server.Options) {
		change(o)
		o.OpenImage = o.DiskHost.OpenImage
		o.Disks[0].StoreFor = []string{device}
		o.Volumes = []volume.Options{{Name: "v", Size: size, Servers: []record.ServerID{o.ID}, Image: device}}
	}
	l.Must(nil, l.drive(a).Files().FS.MkdirAll("/raw", 0o700))
	l.Start(a)
	l.is("v", client.StateHealthy)
	l.write(a, "v", 0, l.content)
	return l.crashWithSnapshots(a)
}

func TestDeviceIsRecoveredWithItsLastWritesAndSnapshots(t *testing.T) {
	inLab(t, 1, func(t *testing.T, l *lab) {
		contents := l.crashOnDevice()
		l.reinstall(a)
		time.Sleep(time.Minute) // no sweep may take the logs
		_, err := l.Servers[a].Volume("v").Init(t.Context(), client.InitKeep, nil)
		l.wantText(err, "volume recover v")
		if r := l.recover(client.RecoverRequest{Volume: "v"}); len(r.Warnings) > 0 {
			t.Errorf("warnings: %q", r.Warnings)
		}
		l.holds("v", a)
		time.Sleep(time.Minute)
		l.Kill(a)
		l.Start(a)
		l.holds("v", a)
		l.hasSnapshots(contents, a)
		if path, found := l.Servers[a].Volume("v").Path(), l.Servers[a].Disks().Found(); path != device || len(found) > 0 {
			t.Errorf("the volume is at %s, and the found images are %+v", path, found)
		}
	})
}

func TestWrongDeviceGetsNoLogAndOutlastsADiscard(t *testing.T) {
	inLab(t, 1, func(t *testing.T, l *lab) {
		l.crashOnDevice()
		other := bytes.Repeat([]byte("else"), size/4)
		l.spoil(a, l.image(a), 0, other)
		l.reinstall(a)
		time.Sleep(time.Minute)
		_, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v"})
		l.wantText(err, "cannot be recovered", "has other content")
		f, _ := l.Servers[a].Disks().FoundPinned(device)
		l.Must(l.Servers[a].Storage().DiscardFound(t.Context(), client.DiscardRequest{Path: f.Path, AcceptLoss: true}))
		time.Sleep(time.Minute)
		if found := l.Servers[a].Disks().Found(); len(found) > 0 || !bytes.Equal(l.read(a, l.image(a)), other) {
			t.Errorf("the device has changed, or is still found: %+v", found)
		}
	})
}

// A description can outlast a purged volume, whose device may have been reused since.
func TestDeviceWithoutALogNeedsAcceptLoss(t *testing.T) {
	inLab(t, 1, func(t *testing.T, l *lab) {
		l.crashOnDevice()
		l.reinstall(a)
		time.Sleep(time.Minute)
		f, _ := l.Servers[a].Disks().FoundPinned(device)
		purged := f.Description
		purged.Volume = record.VolumeID{1}
		l.Must(nil, l.Servers[a].Disks().Bequeath(f, purged))
		l.refuses(client.RecoverRequest{Volume: "v"}, "may hold other data")
		l.wantText(l.recover(client.RecoverRequest{Volume: "v", AcceptLoss: true, DryRun: true}).Warnings, "may hold other data")
	})
}

// shortHost treats each image as too short, and notes whether one was extended.
type shortHost struct {
	labHost
	grown *atomic.Bool
}

func (h shortHost) OpenImage(o image.Options) (*image.Image, error) {
	if !o.Grow {
		return nil, fmt.Errorf("%s: %w", o.Path, image.ErrSize)
	}
	h.grown.Store(true)
	return h.Host.OpenImage(o)
}

func TestDryRunExtendsNoImage(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "c")
		l.crashWithSnapshots(c)
		var grown atomic.Bool
		change := l.Change
		l.Change = func(o *server.Options) {
			change(o)
			o.DiskHost = shortHost{o.DiskHost.(labHost), &grown}
		}
		l.reinstall(c)
		time.Sleep(time.Minute)
		l.wantText(l.recover(client.RecoverRequest{Volume: "v", NoMajority: true, DryRun: true}).Warnings, "shorter than the volume")
		if grown.Load() {
			t.Error("the dry run has extended the image")
		}
	})
}
