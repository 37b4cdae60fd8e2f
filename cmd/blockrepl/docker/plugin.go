package docker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/docker/go-plugins-helpers/volume"
)

// Prefix starts the name of every volume that the plugin shows.
const Prefix = "docker."

// Limits.
const (
	// nameMax keeps the name of a draft within the 64 characters of a volume's name.
	nameMax = 64 - len("docker-.") - idLength
	// Docker waits two minutes for a create or a mount, and one for the rest. The plugin gives up earlier, so that
	// the user sees the reason.
	changeWait = 50 * time.Second
	queryWait  = 20 * time.Second
	// briefWait and briefPause bound the retries while the servers still count a client that has just left.
	briefWait  = 3 * time.Second
	briefPause = 50 * time.Millisecond
)

// Options configures Serve.
type Options struct {
	Socket   string         // where Docker finds the plugin
	StateDir string         // holds the plugin's state and its mount points
	Admin    *client.Client // of this host's server
	NBD      client.Addr    // of the same server
	Log      *slog.Logger
}

// plugin implements volume.Driver.
type plugin struct {
	Options
	ctx   context.Context // ends with Serve
	state *state
	host  string // this host's client name, unique even if its host name is not
	tasks sync.WaitGroup

	attaching sync.Mutex // held from the choice of a free device until it is attached

	mu    sync.Mutex // guards slots
	slots map[string]*slot
}

// slot serializes the changes to one volume. It exists while it has users or a keeper.
type slot struct {
	turn  chan struct{} // full while a change runs, which then owns the fields below users
	users int           // holders of the turn and waiters; guarded by plugin.mu

	keeper      *keeper
	fittedBytes int64  // the device size to which the file system was last grown
	trouble     string // the sweep's last error, which is logged once
}

// Serve answers Docker's requests until ctx ends. It leaves the mounts in place, and the next call adopts them.
func Serve(ctx context.Context, o Options) error {
	st, err := openState(o.StateDir)
	if err != nil {
		return err
	}
	defer st.close()
	hostname, err := os.Hostname()
	if err != nil {
		return err
	}
	ln, err := listen(o.Socket)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	p := &plugin{Options: o, ctx: ctx, state: st, host: "docker@" + hostname + "/" + st.id, slots: map[string]*slot{}}
	defer p.tasks.Wait()
	defer stop()
	context.AfterFunc(ctx, func() { ln.Close() })
	p.tasks.Go(p.runSweeps)
	o.Log.Info("serving", "socket", o.Socket, "client", p.host, "nbd", o.NBD)
	_, _ = systemd.SdNotify(false, systemd.SdNotifyReady) // an error only means that systemd is not listening
	if err := volume.NewHandler(p).Serve(ln); ctx.Err() == nil {
		return err
	}
	return nil
}

// listen opens the socket for root alone, replacing one that a dead process has left.
func listen(path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	if c, err := net.Dial("unix", path); err == nil {
		c.Close()
		return nil, fmt.Errorf("another plugin listens on %s", path)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&os.ModeSocket != 0 {
		_ = os.Remove(path) // Listen reports a failure
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	return ln, nil
}

func checkName(name string) error {
	if !client.ValidName(name) || len(name) > nameMax {
		return fmt.Errorf("want a name of 1 to %d letters, digits, dots, dashes and underscores", nameMax)
	}
	return nil
}

// locked runs a request of Docker in the volume's turn, and logs its failure.
func (p *plugin) locked(verb, name string, change func(context.Context, *slot) error) error {
	ctx, cancel := context.WithTimeout(p.ctx, changeWait)
	defer cancel()
	err := checkName(name)
	if err == nil {
		err = p.inTurn(ctx, name, func(s *slot) error { return change(ctx, s) })
	}
	if err != nil {
		p.Log.Warn("request failed", "request", verb, "name", name, "err", err)
		return fmt.Errorf("blockrepl: %s %q: %w", verb, name, err)
	}
	return nil
}

// inTurn calls change once the volume's earlier changes have ended, unless ctx ends first.
func (p *plugin) inTurn(ctx context.Context, name string, change func(*slot) error) error {
	p.mu.Lock()
	s := p.slots[name]
	if s == nil {
		s = &slot{turn: make(chan struct{}, 1)}
		p.slots[name] = s
	}
	s.users++
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if s.users--; s.users == 0 && s.keeper == nil && s.trouble == "" {
			delete(p.slots, name)
		}
	}()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
		return change(s)
	case <-ctx.Done():
		return fmt.Errorf("an earlier request still waits for the volume; see: blockrepl status %s", Prefix+name)
	}
}

// retryBriefly repeats try while it asks for that, for at most briefWait.
func retryBriefly(ctx context.Context, try func() (again bool, err error)) error {
	for end := time.Now().Add(briefWait); ; {
		again, err := try()
		if !again || time.Now().After(end) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(briefPause):
		}
	}
}

// volumes returns the cluster's volumes, with advice if the server does not answer.
func volumes(ctx context.Context, admin *client.Client) ([]client.VolumeLine, error) {
	list, err := admin.Volumes(ctx)
	if _, silent := errors.AsType[*client.NoAnswerError](err); silent {
		err = fmt.Errorf("%w; is the server running? see: systemctl status blockrepl", err)
	}
	return list.Volumes, err
}

// lookUp returns the volume behind a Docker volume, or errNoVolume.
func lookUp(ctx context.Context, admin *client.Client, name string) (client.VolumeLine, error) {
	list, err := volumes(ctx, admin)
	if err != nil {
		return client.VolumeLine{}, err
	}
	for _, v := range list {
		if v.Name == Prefix+name {
			return v, nil
		}
	}
	return client.VolumeLine{}, errNoVolume
}

// Capabilities implements volume.Driver.
func (*plugin) Capabilities() *volume.CapabilitiesResponse {
	return &volume.CapabilitiesResponse{Capabilities: volume.Capability{Scope: "global"}}
}

// List implements volume.Driver.
func (p *plugin) List() (*volume.ListResponse, error) {
	ctx, cancel := context.WithTimeout(p.ctx, queryWait)
	defer cancel()
	list, err := volumes(ctx, p.Admin)
	if err != nil {
		return nil, fmt.Errorf("blockrepl: list volumes: %w", err)
	}
	r := &volume.ListResponse{Volumes: []*volume.Volume{}}
	for _, v := range list {
		if name, ok := strings.CutPrefix(v.Name, Prefix); ok && checkName(name) == nil && !strings.HasSuffix(name, client.PartialSuffix) {
			r.Volumes = append(r.Volumes, &volume.Volume{Name: name, Mountpoint: p.path(name)})
		}
	}
	return r, nil
}

// Get implements volume.Driver.
func (p *plugin) Get(r *volume.GetRequest) (*volume.GetResponse, error) {
	ctx, cancel := context.WithTimeout(p.ctx, queryWait)
	defer cancel()
	found := &volume.Volume{Name: r.Name, Mountpoint: p.path(r.Name)}
	v, err := lookUp(ctx, p.Admin, r.Name)
	if err == nil {
		found.Status = map[string]any{"volume": v.Name, "size": units.Exact(v.SizeBytes), "state": v.State, "in_sync": v.InSync}
	} else if found.Mountpoint == "" { // Docker must find a mounted volume even while the server restarts
		return nil, fmt.Errorf("blockrepl: look up %q: %w", r.Name, err)
	}
	return &volume.GetResponse{Volume: found}, nil
}

// Path implements volume.Driver.
func (p *plugin) Path(r *volume.PathRequest) (*volume.PathResponse, error) {
	return &volume.PathResponse{Mountpoint: p.path(r.Name)}, nil
}

// path returns the directory that containers see, or "" if the volume is not mounted here.
func (p *plugin) path(name string) string {
	if checkName(name) != nil || !isMounted(p.state.mountPoint(name)) {
		return ""
	}
	return p.state.dataDir(name)
}

// Remove implements volume.Driver. The volume can be restored for seven days.
func (p *plugin) Remove(r *volume.RemoveRequest) error {
	return p.locked("remove", r.Name, func(ctx context.Context, _ *slot) error {
		v, err := lookUp(ctx, p.Admin, r.Name)
		if errors.Is(err, errNoVolume) {
			return nil // another host has removed it
		} else if err != nil {
			return err
		}
		if by, err := (target{p.NBD, r.Name, v.UUID}).owner(ctx); by != "" {
			return &ownedError{r.Name, by}
		} else if err != nil && !errors.Is(err, errForeign) {
			return err
		}
		err = retryBriefly(ctx, func() (again bool, err error) {
			_, err = p.Admin.Remove(ctx, v.Name, client.RemoveRequest{})
			no, ok := errors.AsType[*client.CommandError](err)
			return ok && no.Code == client.CodeRefused, err
		})
		if err == nil {
			p.Log.Info("volume removed", "volume", v.Name)
		}
		return err
	})
}
