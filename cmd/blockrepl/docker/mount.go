package docker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/docker/go-plugins-helpers/volume"
)

// Mounting a volume has four steps: save its record in the state directory, become its owner, attach the device, mount
// the file system. A release undoes them in reverse order. Every step can be repeated, and the state of the last two is
// read from the kernel, so the sweep can finish whatever a crash has interrupted.

// sweepEvery is the interval at which the plugin reconnects devices, grows file systems and retries releases.
const sweepEvery = 2 * time.Second

var errLost = errors.New("the volume was released or rolled back while this host had it mounted; restart this host")

// Mount mounts a volume for a container. It waits for unreachable servers and for a host that is releasing the volume,
// until the caller hangs up or mountWait has passed.
func (p *plugin) Mount(ctx context.Context, r *volume.MountRequest) (*volume.MountResponse, error) {
	err := p.request(ctx, "mount", r.Name, mountWait, func(ctx context.Context) error {
		var away error // the last awayError, which tells the user more than a timeout would
		for {
			err := p.withLock(ctx, r.Name, func(s *slot) error { return p.addUser(ctx, s, r.Name, r.ID) })
			switch {
			case err != nil && away != nil && ctx.Err() != nil:
				return away
			case !isAway(err):
				return err
			case away == nil:
				p.Log.Info("mount waits", "volume", Prefix+r.Name, "err", err)
			}
			if !clock.Sleep(ctx, mountPause) {
				return err
			}
			away = err
		}
	})
	if err != nil {
		return nil, err
	}
	return &volume.MountResponse{Mountpoint: p.state.dataDir(r.Name)}, nil
}

// addUser makes one attempt to mount a volume, and then counts Docker's mount id as a user of the volume.
func (p *plugin) addUser(ctx context.Context, s *slot, name, id string) error {
	rec, err := p.state.load(name)
	if err != nil {
		return err
	}
	if rec, err = p.own(ctx, s, name, rec); err == nil {
		if err = p.mount(ctx, s, name, rec); err != nil {
			// The mount failed because the server has just become unreachable.
			if _, lost := (target{p.NBD, name, rec.UUID}).owner(ctx); isAway(lost) {
				err = lost
			}
		}
	}
	if err == nil {
		err = ctx.Err() // Docker may have given up, and would never unmount
	}
	if err == nil {
		return p.state.update(name, func(rec *record) { rec.Users[id]++ })
	}
	if !isAway(err) {
		_ = p.releaseUnused(ctx, s, name) // the sweep tries again, and logs a failure
	}
	return err
}

// own makes this host the owner of the volume, the only host that may mount it, and returns the volume's record. If the
// device is already attached, own only checks that this host is still the owner.
func (p *plugin) own(ctx context.Context, s *slot, name string, rec *record) (*record, error) {
	if rec != nil && attach.DeviceOf(Prefix+name, rec.Client) != "" {
		by, err := target{p.NBD, name, rec.UUID}.owner(ctx)
		if rec.Lost || err == nil && by != rec.Client {
			err = errLost
		}
		return rec, err
	}
	if isMounted(p.state.mountPoint(name)) {
		return rec, fmt.Errorf("the volume's device was detached while in use; stop its containers, and type: umount %s", units.ShellWord(p.state.mountPoint(name)))
	}
	s.stopAttacher()
	v, err := p.reach(ctx, name)
	if err != nil {
		return rec, err
	}
	rec = &record{UUID: v.UUID, Users: map[string]int{}}
	if err := p.state.save(name, rec); err != nil {
		return nil, err
	}
	t := target{p.NBD, name, v.UUID}
	err = p.afterRelease(ctx, t, func() (err error) {
		rec.Client, err = t.take(ctx, p.host)
		return err
	})
	if err != nil {
		return rec, err
	}
	return rec, p.state.save(name, rec)
}

// mount attaches the device and mounts its file system. It skips a step that is already done.
func (p *plugin) mount(ctx context.Context, s *slot, name string, rec *record) error {
	device := attach.DeviceOf(Prefix+name, rec.Client)
	if device == "" {
		if err := p.attachFree(ctx, s, name, rec); err != nil {
			return err
		}
		device = s.attacher.device
	}
	if dir := p.state.mountPoint(name); !isMounted(dir) {
		if err := mountExt4(device, dir); err != nil {
			return err
		}
		p.Log.Info("volume mounted", "volume", Prefix+name, "device", device)
	}
	return os.MkdirAll(p.state.dataDir(name), 0o755)
}

// Unmount succeeds as soon as the mount's ID is removed from the volume's record, even if the release fails, because
// Podman never mounts a volume again after an error. It waits only briefly for the release, and ignores an ID that it
// does not know.
func (p *plugin) Unmount(ctx context.Context, r *volume.UnmountRequest) error {
	return p.request(ctx, "unmount", r.Name, unmountWait, func(ctx context.Context) error {
		var unused *record
		err := p.state.update(r.Name, func(rec *record) {
			rec.Users[r.ID]--
			if rec.Users[r.ID] <= 0 {
				delete(rec.Users, r.ID)
			}
			if len(rec.Users) == 0 {
				unused = rec
			}
		})
		if err == nil && unused != nil {
			select {
			case <-p.startRelease(target{p.NBD, r.Name, unused.UUID}):
			case <-ctx.Done():
			}
		}
		return err
	})
}

// releaseUnused unmounts a volume and gives up this host's ownership of it, but only if no container uses it any more.
func (p *plugin) releaseUnused(ctx context.Context, s *slot, name string) error {
	rec, err := p.state.load(name)
	if err != nil || rec == nil || len(rec.Users) > 0 {
		return err
	}
	return p.release(ctx, s, name, rec)
}

// release undoes a mount. It stops at a device that is in use, as by a mount in a container's namespace.
func (p *plugin) release(ctx context.Context, s *slot, name string, rec *record) error {
	if err := unmount(p.state.mountPoint(name)); err != nil {
		return err
	}
	// Remove and recreate the mount point. A container that mounts the host's / has a copy of the mount, and removing
	// the directory detaches that copy. If the removal fails, Detach reports the copy.
	if dir := p.state.mountPoint(name); os.Remove(dir) == nil {
		_ = os.Mkdir(dir, 0o700) // if this fails, the next mount creates it
	}
	if device := attach.DeviceOf(Prefix+name, rec.Client); device != "" {
		if err := attach.Detach(device, logWriter{p.Log}); err != nil {
			return err
		}
	}
	s.stopAttacher()
	err := target{p.NBD, name, rec.UUID}.free(ctx, p.host)
	if isAway(err) { // keep the record unless the volume is gone, or this host would stay its owner for good
		if list, listErr := p.learnOf(ctx, name, rec.UUID); listErr == nil && errors.Is(p.whyMissing(ctx, list, name, rec.UUID), errNoVolume) {
			err = nil
		}
	}
	if err != nil {
		return err
	}
	return p.state.forget(name)
}

// runSweeps calls sweep periodically for each volume in the state directory, to reconnect its device or finish its
// release. Each call has its own goroutine, because any of them may hang.
func (p *plugin) runSweeps() {
	for again := true; again; again = clock.Sleep(p.ctx, sweepEvery) {
		names, err := p.state.names()
		if err != nil {
			p.Log.Error("state is unreadable", "err", err)
		}
		for _, name := range names {
			p.tasks.Go(func() {
				turn, cancel := context.WithTimeout(p.ctx, sweepEvery)
				defer cancel()
				_ = p.withLock(turn, name, func(s *slot) error { return p.logNewError(s, name, p.sweep(s, name)) })
			})
		}
	}
}

// logNewError logs an error of a volume's sweep or release unless it repeats the previous one, and returns err.
func (p *plugin) logNewError(s *slot, name string, err error) error {
	was := s.loggedError
	s.loggedError = ""
	if err != nil && p.ctx.Err() == nil {
		s.loggedError = err.Error()
	}
	if s.loggedError != "" && s.loggedError != was {
		p.Log.Warn("volume needs attention", "volume", Prefix+name, "err", err)
	}
	return err
}

// sweep keeps a volume's device connected, and releases the volume if it has no users or is no longer mounted, as
// after a reboot.
func (p *plugin) sweep(s *slot, name string) error {
	rec, err := p.state.load(name)
	if err != nil || rec == nil {
		return err
	}
	device := attach.DeviceOf(Prefix+name, rec.Client)
	ctx, cancel := context.WithTimeout(p.ctx, changeWait)
	defer cancel()
	if device != "" && !rec.Lost && (s.attacher == nil || clock.IsClosed(s.attacher.done)) {
		if err := p.adopt(ctx, s, name, device, rec); err != nil {
			return err
		}
	}
	switch {
	case len(rec.Users) == 0 || !isMounted(p.state.mountPoint(name)):
		return p.release(ctx, s, name, rec)
	case rec.Lost:
		return errLost
	}
	return s.growFileSystem(p.ctx, device)
}

// adopt starts an attacher to keep an existing device connected. If this host no longer owns the volume, adopt marks
// the record as Lost instead.
func (p *plugin) adopt(ctx context.Context, s *slot, name, device string, rec *record) error {
	if s.attacher == nil || !s.attacher.lost() {
		by, err := target{p.NBD, name, rec.UUID}.owner(ctx)
		if err != nil {
			return err
		}
		if by == rec.Client {
			s.stopAttacher()
			s.attacher = p.keep(device, name, rec)
			return nil
		}
	}
	rec.Lost = true
	return p.state.update(name, func(rec *record) { rec.Lost = true })
}
