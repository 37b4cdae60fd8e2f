package docker

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// Releasing a volume lasts as long as the kernel writes out the file system, which can be longer than Unmount may take.
// So Unmount returns early, and the next host that mounts the volume waits. That host can tell a release from a mount
// in use because the releasing host holds a read-only connection open, which ends if the releasing host dies. A flag in
// the owner sector would not do, because writing it would take the volume from the device, which is still writing.

// releasingClient is the client name of the read-only connection that a host holds open while it releases a volume.
const releasingClient = "docker-releasing"

// startRelease releases a volume that has no users in the background, and closes the returned channel after the
// attempt. If the attempt fails, the periodic sweep finishes the release.
func (p *plugin) startRelease(t target) <-chan struct{} {
	done := make(chan struct{})
	p.tasks.Go(func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(p.ctx, releaseWait)
		defer cancel()
		defer t.announceRelease(ctx)()
		_ = p.withLock(ctx, t.name, func(s *slot) error { return p.logNewError(s, t.name, p.releaseUnused(ctx, s, t.name)) })
	})
	return done
}

// announceRelease shows other hosts that this host is releasing the volume, by staying connected as releasingClient
// until end is called or ctx ends. It connects in the background, so it does not delay the release.
func (t target) announceRelease(ctx context.Context) (end func()) {
	releasing, stop := context.WithCancel(ctx)
	var connection sync.WaitGroup
	connection.Go(func() {
		// The error is ignored: without this connection other hosts fail to mount instead of waiting for the release,
		// which is safe.
		_ = t.connect(ctx, client.ExportName{Client: releasingClient, ReadOnly: true}, func(*nbdclient.Conn) error {
			<-releasing.Done()
			return nil
		})
	})
	return func() { stop(); connection.Wait() }
}

// afterRelease calls try, and repeats it while it returns an ownedError and the owner is releasing the volume. If ctx
// ends meanwhile, it returns that ownedError.
func (p *plugin) afterRelease(ctx context.Context, t target, try func() error) error {
	err := try()
	for waited := false; ; waited = true {
		owned, ok := errors.AsType[*ownedError](err)
		if !ok {
			return err
		}
		// Even if no host announces a release, try once more, because a release may have ended since the last try.
		releasing, _ := t.hasClient(ctx, p.Admin, releasingClient)
		if releasing {
			if !waited {
				p.Log.Info("request waits for a release", "volume", t.volume(), "client", owned.by)
			}
			clock.Sleep(ctx, mountPause)
		}
		if err = try(); err != nil && ctx.Err() != nil {
			return owned
		} else if !releasing {
			return err
		}
	}
}

// hasClient reports whether a client of that name is connected to the volume, at any server.
func (t target) hasClient(ctx context.Context, admin *client.Client, name string) (bool, error) {
	list, err := admin.ByID(t.uuid).Snapshots(ctx, t.volume())
	for _, names := range list.Clients {
		if slices.Contains(names, name) {
			return true, nil
		}
	}
	return false, err
}
