package docker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/attach"
	"github.com/docker/go-plugins-helpers/volume"
)

// A mount goes up in this order, and down in the reverse: record, owner, device, file system. Every step can be
// repeated, and the kernel is asked for the last two, so the sweep can finish whatever a crash has interrupted.

// sweepEvery is the interval at which the plugin reconnects devices, grows file systems and retries releases.
const sweepEvery = 2 * time.Second

var errLost = errors.New("it was released or rolled back while this host had it mounted; restart this host")

// Mount implements volume.Driver.
func (p *plugin) Mount(r *volume.MountRequest) (*volume.MountResponse, error) {
	err := p.locked("mount", r.Name, func(ctx context.Context, s *slot) error {
		rec, err := p.state.load(r.Name)
		if err != nil {
			return err
		}
		if rec, err = p.own(ctx, s, r.Name, rec); err == nil {
			err = p.mount(ctx, s, r.Name, rec)
		}
		if err == nil {
			err = ctx.Err() // Docker may have given up, and would never unmount
		}
		if err == nil {
			rec.Users[r.ID]++
			return p.state.save(r.Name, rec)
		}
		if rec != nil && len(rec.Users) == 0 {
			_ = p.release(ctx, s, r.Name, rec) // the sweep tries again, and logs a failure
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return &volume.MountResponse{Mountpoint: p.state.dataDir(r.Name)}, nil
}

// own makes sure that this host owns the volume. It returns the volume's record, if any, even after an error.
func (p *plugin) own(ctx context.Context, s *slot, name string, rec *record) (*record, error) {
	if rec != nil && attach.DeviceOf(Prefix+name, rec.Client) != "" {
		by, err := target{p.NBD, name, rec.UUID}.owner(ctx)
		if rec.Lost || err == nil && by != rec.Client {
			err = errLost
		}
		return rec, err
	}
	if isMounted(p.state.mountPoint(name)) {
		return rec, fmt.Errorf("its device was detached while in use; stop its containers, and type: umount %s", p.state.mountPoint(name))
	}
	s.stopKeeper()
	v, err := lookUp(ctx, p.Admin, name)
	if err != nil {
		return rec, err
	}
	rec = &record{UUID: v.UUID, Users: map[string]int{}}
	if err := p.state.save(name, rec); err != nil {
		return nil, err
	}
	if rec.Client, err = (target{p.NBD, name, v.UUID}).take(ctx, p.host); err != nil {
		return rec, err
	}
	return rec, p.state.save(name, rec)
}

// mount attaches the device and mounts its file system, as far as they are missing.
func (p *plugin) mount(ctx context.Context, s *slot, name string, rec *record) error {
	device := attach.DeviceOf(Prefix+name, rec.Client)
	if device == "" {
		if err := p.attachFree(ctx, s, name, rec); err != nil {
			return err
		}
		device = s.keeper.device
	}
	if dir := p.state.mountPoint(name); !isMounted(dir) {
		if err := mountExt4(device, dir); err != nil {
			return err
		}
		p.Log.Info("volume mounted", "volume", Prefix+name, "device", device)
	}
	return os.MkdirAll(p.state.dataDir(name), 0o755)
}

// Unmount implements volume.Driver. It ignores an ID that it does not know.
func (p *plugin) Unmount(r *volume.UnmountRequest) error {
	return p.locked("unmount", r.Name, func(ctx context.Context, s *slot) error {
		rec, err := p.state.load(r.Name)
		if err != nil || rec == nil {
			return err
		}
		if rec.Users[r.ID]--; rec.Users[r.ID] <= 0 {
			delete(rec.Users, r.ID)
		}
		if err := p.state.save(r.Name, rec); err != nil || len(rec.Users) > 0 {
			return err
		}
		return p.release(ctx, s, r.Name, rec)
	})
}

// release undoes a mount. It stops at a device that is in use, as by a mount in a container's namespace.
func (p *plugin) release(ctx context.Context, s *slot, name string, rec *record) error {
	if err := unmount(p.state.mountPoint(name)); err != nil {
		return err
	}
	if device := attach.DeviceOf(Prefix+name, rec.Client); device != "" {
		if err := attach.Detach(device, logWriter{p.Log}); err != nil {
			return err
		}
	}
	s.stopKeeper()
	if err := (target{p.NBD, name, rec.UUID}).free(ctx, p.host); err != nil {
		return err
	}
	return p.state.forget(name)
}

// runSweeps sweeps each recorded volume periodically, in a goroutine of its own since any of them may hang.
func (p *plugin) runSweeps() {
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for {
		names, err := p.state.names()
		if err != nil {
			p.Log.Error("state is unreadable", "err", err)
		}
		for _, name := range names {
			p.tasks.Go(func() {
				turn, cancel := context.WithTimeout(p.ctx, sweepEvery)
				defer cancel()
				_ = p.inTurn(turn, name, func(s *slot) error { return p.note(s, name, p.sweep(s, name)) })
			})
		}
		select {
		case <-p.ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// note logs the sweep's error if it is new.
func (p *plugin) note(s *slot, name string, err error) error {
	was := s.trouble
	if s.trouble = ""; err != nil && p.ctx.Err() == nil {
		s.trouble = err.Error()
	}
	if s.trouble != "" && s.trouble != was {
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
	if device != "" && !rec.Lost && (s.keeper == nil || s.keeper.ended()) {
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

// adopt starts a keeper for a device that has none, unless its mount has lost the volume.
func (p *plugin) adopt(ctx context.Context, s *slot, name, device string, rec *record) error {
	if s.keeper == nil || !s.keeper.lost() {
		by, err := target{p.NBD, name, rec.UUID}.owner(ctx)
		if err != nil {
			return err
		}
		if by == rec.Client {
			s.stopKeeper()
			s.keeper = p.keep(device, name, rec)
			return nil
		}
	}
	rec.Lost = true
	return p.state.save(name, rec)
}
