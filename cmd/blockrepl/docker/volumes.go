package docker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/docker/go-plugins-helpers/volume"
	"golang.org/x/sync/errgroup"
)

// Docker takes any error of Get for "no such volume". It then deletes its own record, and gives the next container an
// empty local volume of that name. So the plugin reports a volume that this host has seen as existing until the cluster
// says that it is gone.

var errNoVolume = errors.New("no running server has the volume")

// awayError marks a failure that can end when a server returns.
type awayError struct{ error }

func (e awayError) Unwrap() error { return e.error }

func isAway(err error) bool { return fault.Is[awayError](err) }

// serverAway describes a failure to reach this host's server.
func serverAway(err error) error {
	return awayError{fmt.Errorf("%w; is the server running? see: systemctl status blockrepl", err)}
}

// volumes returns the volumes with these names or uuids. Without any, it returns all volumes of the cluster.
func volumes(ctx context.Context, admin *client.Client, keys ...string) (lines []client.VolumeLine, err error) {
	var list client.VolumeList
	if len(keys) == 0 {
		list, err = admin.Volumes(ctx)
	} else {
		list, err = admin.VolumesOf(ctx, keys...)
	}
	if e, answered := errors.AsType[*client.CommandError](err); answered && e.NoServer {
		err = awayError{err}
	} else if err != nil && !answered {
		err = serverAway(err)
	}
	return list.Volumes, err
}

// named returns the entry of list for the Docker volume name, or errNoVolume. If several volumes have that name, it
// returns the one with the given uuid, which this host has seen before, and otherwise an error.
func named(list []client.VolumeLine, name, uuid string) (client.VolumeLine, error) {
	found := -1
	twice := false
	for i, v := range list {
		switch {
		case v.Name != Prefix+name:
		case uuid != "" && v.UUID == uuid:
			return v, nil
		case found < 0 || list[found].UUID == "": // a failed copy may not know its uuid
			found = i
		case v.UUID != "" && v.UUID != list[found].UUID:
			twice = true
		}
	}
	switch {
	case twice:
		return client.VolumeLine{}, awayError{fmt.Errorf("two volumes have this name; see: %v", finding.Run("status", Prefix+name))}
	case found < 0:
		return client.VolumeLine{}, errNoVolume
	}
	return list[found], nil
}

// lookUp asks the reachable servers for a Docker volume. Its errNoVolume does not prove that the volume is gone,
// because an unreachable server may have it.
func lookUp(ctx context.Context, admin *client.Client, name string) (client.VolumeLine, error) {
	list, err := volumes(ctx, admin, Prefix+name)
	if err != nil {
		return client.VolumeLine{}, err
	}
	return named(list, name, "")
}

// learnOf calls learn for one Docker volume. It asks by name and by uuid, so that it also finds the volume after a
// rename.
func (p *plugin) learnOf(ctx context.Context, name, uuid string) ([]client.VolumeLine, error) {
	if uuid == "" {
		return p.learn(ctx, Prefix+name)
	}
	return p.learn(ctx, Prefix+name, uuid)
}

// learn lists volumes as the function volumes does, and adds those that belong to the plugin to the set of seen
// volumes.
func (p *plugin) learn(ctx context.Context, keys ...string) ([]client.VolumeLine, error) {
	list, err := volumes(ctx, p.Admin, keys...)
	p.seen.change(func(uuids map[string]string) {
		byName := map[string][]client.VolumeLine{}
		for _, v := range list {
			if name, ok := strings.CutPrefix(v.Name, Prefix); ok && checkName(name) == nil && !strings.HasSuffix(name, client.PartialSuffix) {
				byName[name] = append(byName[name], v)
			}
		}
		for name, lines := range byName {
			if v, err := named(lines, name, uuids[name]); uuids[name] == "" || err == nil && v.State != client.StateFailed {
				uuids[name] = v.UUID
			}
		}
	})
	return list, err
}

// find is like lookUp, but returns an awayError for a missing volume that this host has seen and that may still exist.
func (p *plugin) find(ctx context.Context, name string) (client.VolumeLine, error) {
	before, _ := p.seen.uuid(name)
	list, err := p.learnOf(ctx, name, before)
	if err != nil {
		return client.VolumeLine{}, err
	}
	uuid, known := p.seen.uuid(name)
	v, err := named(list, name, uuid)
	if known && errors.Is(err, errNoVolume) {
		err = p.whyMissing(ctx, list, name, uuid)
	}
	return v, err
}

// reach is like find, for a request that acts on the volume: it returns an awayError unless a copy is reachable. It
// returns errNoVolume only if the volume is certainly gone.
func (p *plugin) reach(ctx context.Context, name string) (client.VolumeLine, error) {
	_, known := p.seen.uuid(name)
	v, err := p.find(ctx, name)
	switch {
	case !known && errors.Is(err, errNoVolume):
		err = p.whyMissing(ctx, nil, name, "")
	case err == nil && v.State == client.StateUnreachable:
		err = awayError{fmt.Errorf("no server that answers has it; it was last on %s; see: %v", strings.Join(v.Members, ", "), finding.Run("status", v.Name))}
	case err == nil && v.UUID == "":
		err = noCopy(name)
	}
	return v, err
}

func noCopy(name string) error {
	return awayError{fmt.Errorf("no copy of the volume can be reached; see: %v", finding.Run("status", Prefix+name))}
}

// whyMissing explains why a volume cannot be found under its name. If it was removed or renamed, whyMissing forgets
// it and returns errNoVolume. Otherwise it returns an awayError.
func (p *plugin) whyMissing(ctx context.Context, list []client.VolumeLine, name, uuid string) error {
	if !renamed(list, name, uuid) {
		switch at, err := p.Admin.Presence(ctx, Prefix+name, uuid); {
		case err == nil && at.Gone:
		case err == nil && len(at.Silent) > 0:
			return awayError{fmt.Errorf("the volume may be on servers that do not answer; start or retire these: %s", strings.Join(at.Silent, ", "))}
		default:
			return noCopy(name)
		}
	}
	p.seen.forget(name, uuid)
	return errNoVolume
}

// renamed reports whether list shows the volume with that uuid under another name. Only a healthy or degraded volume
// counts, because a server that does not serve the volume may have missed a rename.
func renamed(list []client.VolumeLine, name, uuid string) bool {
	return slices.ContainsFunc(list, func(v client.VolumeLine) bool {
		return v.UUID == uuid && v.Name != Prefix+name && (v.State == client.StateHealthy || v.State == client.StateDegraded)
	})
}

// poll brings the set of seen volumes up to date, as far as the cluster answers.
func (p *plugin) poll(ctx context.Context) error {
	list, err := p.learn(ctx)
	if err != nil {
		return err
	}
	var all errgroup.Group
	all.SetLimit(pollWidth)
	for name, uuid := range p.seen.all() {
		if _, err := named(list, name, uuid); errors.Is(err, errNoVolume) {
			all.Go(func() error { return p.whyMissing(ctx, list, name, uuid) })
		}
	}
	_ = all.Wait() // whyMissing always returns an error, so there is nothing to report
	return nil
}

// runPolls learns of the volumes that other hosts create and remove, even if Docker never asks.
func (p *plugin) runPolls() {
	for {
		pause := pollEvery
		ctx, cancel := context.WithTimeout(p.ctx, queryWait)
		if p.poll(ctx) != nil {
			pause = sweepEvery
		}
		cancel()
		if !clock.Sleep(p.ctx, pause) {
			return
		}
	}
}

// List returns the volumes that this host has seen. It fails only if there are none and the server does not answer.
func (p *plugin) List(ctx context.Context, _ *struct{}) (*volume.ListResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout(len(p.seen.all()) > 0))
	defer cancel()
	err := p.poll(ctx)
	r := &volume.ListResponse{Volumes: []*volume.Volume{}}
	for _, name := range slices.Sorted(maps.Keys(p.seen.all())) {
		r.Volumes = append(r.Volumes, &volume.Volume{Name: name, Mountpoint: p.path(name)})
	}
	if err != nil && len(r.Volumes) == 0 {
		return nil, fmt.Errorf("blockrepl: list volumes: %w", err)
	}
	return r, nil
}

// Get describes a volume. Even if no server answers, it succeeds for a volume that is mounted here, or that this host
// has seen and that is not known to be gone.
func (p *plugin) Get(ctx context.Context, r *volume.GetRequest) (*volume.GetResponse, error) {
	_, known := p.seen.uuid(r.Name)
	ctx, cancel := context.WithTimeout(ctx, queryTimeout(known))
	defer cancel()
	found := &volume.Volume{Name: r.Name, Mountpoint: p.path(r.Name)}
	v, err := p.find(ctx, r.Name)
	_, known = p.seen.uuid(r.Name)
	switch {
	case err == nil:
		found.Status = map[string]any{"volume": v.Name, "size": units.Exact(v.SizeBytes), "state": v.State, "in_sync": v.InSync}
	case known || found.Mountpoint != "":
		found.Status = map[string]any{"volume": Prefix + r.Name, "state": "unreachable", "reason": err.Error()}
	default:
		return nil, fmt.Errorf("blockrepl: look up %q: %w", r.Name, err)
	}
	return &volume.GetResponse{Volume: found}, nil
}

// queryTimeout returns how long a query waits for the server: only briefly if the plugin remembers an answer to fall back
// on.
func queryTimeout(remembered bool) time.Duration {
	if remembered {
		return recallWait
	}
	return queryWait
}

// Path returns the directory at which a volume is mounted on this host, or "". It asks no server.
func (p *plugin) Path(_ context.Context, r *volume.PathRequest) (*volume.PathResponse, error) {
	return &volume.PathResponse{Mountpoint: p.path(r.Name)}, nil
}

// path returns the directory that containers see, or "" if the volume is not mounted here.
func (p *plugin) path(name string) string {
	if checkName(name) != nil || !isMounted(p.state.mountPoint(name)) {
		return ""
	}
	return p.state.dataDir(name)
}

// Remove removes a volume from the cluster, and succeeds only if the volume is gone afterwards. A removed volume can be
// restored for seven days.
func (p *plugin) Remove(ctx context.Context, r *volume.RemoveRequest) error {
	return p.request(ctx, "remove", r.Name, changeWait, func(ctx context.Context) error {
		return p.withLock(ctx, r.Name, func(s *slot) error { return p.remove(ctx, s, r.Name) })
	})
}

func (p *plugin) remove(ctx context.Context, s *slot, name string) error {
	v, err := p.reach(ctx, name)
	if errors.Is(err, errNoVolume) {
		return nil // another host has removed it
	} else if err != nil {
		return err
	}
	if err := p.releaseUnused(ctx, s, name); err != nil { // an earlier Unmount may not have finished the release
		return err
	}
	t := target{p.NBD, name, v.UUID}
	err = p.afterRelease(ctx, t, func() error {
		by, err := t.owner(ctx)
		if by != "" {
			return &ownedError{name, by}
		}
		return err
	})
	if err != nil && !errors.Is(err, errForeign) {
		return err
	}
	err = removeSoon(ctx, p.Admin.ByID(v.UUID), v.Name)
	if err == nil {
		p.seen.forget(name, v.UUID)
		p.Log.Info("volume removed", "volume", v.Name)
	}
	return err
}

// removeSoon removes a volume. It repeats a refused removal briefly, because the servers may still count a client that
// has just left.
func removeSoon(ctx context.Context, admin *client.Client, volume string) error {
	return retryBriefly(ctx, func() (again bool, err error) {
		_, err = admin.Remove(ctx, volume, client.RemoveRequest{AsPlatform: true})
		no, ok := errors.AsType[*client.CommandError](err)
		return ok && no.Code == client.CodeRefused, err
	})
}
