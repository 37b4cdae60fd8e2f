package recovery_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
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

// createOnDevices makes "v" on the devices of a and b, with c as its witness, by a [[volume]] table or by a command.
func (l *lab) createOnDevices(byTable bool) {
	change, id := l.Change, record.MustServerID
	l.Change = func(o *server.Options) {
		change(o)
		o.OpenImage = o.DiskHost.OpenImage
		o.Disks[0].StoreFor = []string{device}
		if byTable {
			o.Volumes = []volume.Options{{Name: "v", Size: size, Image: device, OnDegraded: roster.Majority,
				Servers: []record.ServerID{id("a"), id("b")}, Witnesses: []record.ServerID{id("c")}}}
		}
	}
	for i := range l.Servers {
		l.Must(nil, l.drive(i).Files().FS.MkdirAll("/raw", 0o700))
	}
	if !byTable {
		l.create(client.CreateRequest{Image: device, Witnesses: []string{"c"}}, "a", "b")
		return
	}
	l.Start(a, b, c)
	l.is("v", client.StateHealthy)
	l.write(a, "v", 0, l.content)
}

func onDevices(t *testing.T, body func(t *testing.T, l *lab)) {
	for name, byTable := range map[string]bool{"table": true, "command": false} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 3, func(t *testing.T, l *lab) {
				l.createOnDevices(byTable)
				body(t, l)
			})
		})
	}
}

func TestDeviceIsRecoveredAloneAndOthersStayUntilTheyAreAdded(t *testing.T) {
	for _, lost := range [][]int{{a, b}, {a, b, c}} {
		onDevices(t, func(t *testing.T, l *lab) {
			contents := l.crashWithSnapshots(a, b)
			before := l.read(b, l.image(b))
			l.reinstall(lost...)
			time.Sleep(time.Minute)
			l.wantText(l.recover(client.RecoverRequest{Volume: "v", NoMajority: true}).Warnings, "has one copy", "volume member add")
			l.holds("v", a)
			l.Kill(a)
			l.Kill(b)
			l.Start(a, b)
			time.Sleep(time.Minute)
			l.holds("v", a)
			if !bytes.Equal(l.read(b, l.image(b)), before) {
				t.Error("the device of b has changed")
			}
			change := l.Change
			l.Change = func(o *server.Options) { // as the warning advises
				change(o)
				o.Volumes = nil
			}
			l.Kill(b)
			l.Start(b)
			l.holds("v", a)
			for _, dryRun := range []bool{true, false} {
				_, err := l.operator().Member(t.Context(), "v", client.MemberRequest{Server: "b", Role: client.RoleCopy, DryRun: dryRun})
				l.wantText(err, "has content", "volume member add v b --accept-loss")
			}
			l.Must(l.operator().Member(t.Context(), "v", client.MemberRequest{Server: "b", Role: client.RoleCopy, AcceptLoss: true}))
			l.hasSnapshots(contents, a, b)
		})
	}
}

func TestOnlyDeviceInSyncIsRecoveredBesideAWitnessAndAStaleCopy(t *testing.T) {
	onDevices(t, func(t *testing.T, l *lab) {
		l.Kill(b)
		l.is("v", client.StateDegraded)
		contents := l.crashWithSnapshots(a)
		l.reinstall(a)
		l.Start(b)
		time.Sleep(time.Minute)
		l.wantText(l.status().ClusterVolume("v").Next, "volume recover v")
		l.refuses(client.RecoverRequest{Volume: "v"}, "server b has a copy")
		l.recover(client.RecoverRequest{Volume: "v", AcceptLoss: true})
		l.holds("v", a)
		l.hasSnapshots(contents, a)
	})
}

func TestReinstalledMemberRejoinsOnItsDevice(t *testing.T) {
	onDevices(t, func(t *testing.T, l *lab) {
		contents := l.crashWithSnapshots(b)
		l.reinstall(b)
		l.holds("v", a, b)
		l.hasSnapshots(contents, a, b)
		if found := l.Servers[b].Disks().Found(); len(found) > 0 {
			t.Errorf("the device is still found: %+v", found)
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
