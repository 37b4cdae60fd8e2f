package docker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/nbd"
	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// Prefix starts the name of every volume that the plugin shows.
const Prefix = "docker."

// Limits.
const (
	// volumeNameMax is the longest name of a blockrepl volume.
	volumeNameMax = 64
	// nameMax is the longest name of a Docker volume. It keeps the temporary name under which the volume is formatted
	// within volumeNameMax.
	nameMax = volumeNameMax - len("docker-.") - idLength
	// Docker waits two minutes for a create or a mount, and one for the rest. The plugin gives up earlier, so that
	// the user sees the reason. A mount uses nearly all of its time: after a power cut Docker starts each container
	// only once, and the other servers may still be booting.
	mountWait  = 110 * time.Second
	mountPause = 500 * time.Millisecond
	changeWait = 50 * time.Second
	queryWait  = 20 * time.Second
	// recallWait bounds how long a query waits for the server if the plugin can also answer it from its list of seen
	// volumes. Podman waits five seconds by default.
	recallWait = 3 * time.Second
	// unmountWait bounds an unmount, because Podman waits only five seconds by default. The release continues in the
	// background for at most releaseWait, which is as long as a mount on another host waits for it.
	unmountWait = 3 * time.Second
	releaseWait = mountWait
	// pollEvery is the interval at which the plugin lists the cluster's volumes. pollWidth bounds the concurrent
	// requests that ask whether a volume missing from the list is gone.
	pollEvery = time.Minute
	pollWidth = 8
	// briefWait and briefPause bound the retries while the servers still count a client that has just left.
	briefWait  = 3 * time.Second
	briefPause = 50 * time.Millisecond
)

// Options configures Serve.
type Options struct {
	Socket   string         // where Docker finds the plugin
	StateDir string         // holds the plugin's state and its mount points
	Admin    *client.Client // the admin API of this host's server
	NBD      client.Addr    // the NBD address of this host's server
	Log      *slog.Logger
}

// plugin serves Docker's requests, each in an exported method.
type plugin struct {
	Options
	ctx   context.Context // ends with Serve
	state *state
	seen  *seen
	host  string // this host's client name, unique even if its host name is not
	tasks sync.WaitGroup

	attaching sync.Mutex // held from the choice of a free device until it is attached

	mu    sync.Mutex // guards slots
	slots map[string]*slot
}

// slot holds the lock that serializes the changes to one volume, and the volume's state in memory. It exists while it
// has users, an attacher or a logged error.
type slot struct {
	lock  chan struct{} // full while a change runs; guards attacher, fittedBytes and loggedError
	users int           // counts the goroutines that hold or wait for lock; guarded by plugin.mu

	attacher    *attacher
	fittedBytes int64  // the device size to which the file system was last grown
	loggedError string // the sweep's last error, which is logged once
}

// Serve answers Docker's requests until ctx ends. It leaves the mounts in place, and the next call adopts them.
func Serve(ctx context.Context, o Options) error {
	st, err := openState(o.StateDir)
	if err != nil {
		return err
	}
	defer st.close()
	known, err := openSeen(st, o.Log)
	if err != nil {
		return err
	}
	hostname, err := os.Hostname()
	if err != nil {
		return err
	}
	ln, err := listen(o.Socket)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	p := &plugin{Options: o, ctx: ctx, state: st, seen: known, host: "docker@" + hostname + "/" + st.id, slots: map[string]*slot{}}
	defer p.tasks.Wait()
	defer stop()
	context.AfterFunc(ctx, func() { ln.Close() })
	p.tasks.Go(p.runSweeps)
	p.tasks.Go(p.runPolls)
	o.Log.Info("serving", "socket", o.Socket, "client", p.host, "nbd", o.NBD)
	_, _ = systemd.SdNotify(false, systemd.SdNotifyReady) // an error only means that systemd is not listening
	if err := (&http.Server{Handler: p.routes(), ReadHeaderTimeout: queryWait}).Serve(ln); ctx.Err() == nil {
		return err
	}
	return nil
}

// listen opens the socket for root alone, replacing one that a dead process has left.
func listen(path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	ln, err := nbd.ListenUnix(nbd.UnixSocket{Path: path, UID: -1, GID: -1})
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("another plugin listens on %s", path)
	}
	return ln, err
}

func checkName(name string) error {
	if !client.ValidName(name) || len(name) > nameMax {
		return fmt.Errorf("want a name of 1 to %d letters, digits, dots, dashes and underscores", nameMax)
	}
	return nil
}

// request runs a request of Docker for at most wait, and logs its failure.
func (p *plugin) request(ctx context.Context, verb, name string, wait time.Duration, run func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(client.OnBehalfOf(ctx, "docker "+verb+" "+name), wait)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	err := checkName(name)
	if err == nil {
		err = run(ctx)
	}
	if err != nil {
		p.Log.Warn("request failed", "request", verb, "name", name, "err", err)
		return fmt.Errorf("blockrepl: %s %q: %w", verb, name, err)
	}
	return nil
}

// withLock calls change while it holds the volume's lock. It returns an error if ctx ends before the lock is free.
func (p *plugin) withLock(ctx context.Context, name string, change func(*slot) error) error {
	p.mu.Lock()
	s := p.slots[name]
	if s == nil {
		s = &slot{lock: make(chan struct{}, 1)}
		p.slots[name] = s
	}
	s.users++
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		s.users--
		if s.users == 0 && s.attacher == nil && s.loggedError == "" {
			delete(p.slots, name)
		}
	}()
	if clock.Take(ctx, s.lock) != nil {
		return fmt.Errorf("an earlier request still waits for the volume; see: %v", finding.Run("status", Prefix+name))
	}
	defer func() { <-s.lock }()
	return change(s)
}

// retryBriefly repeats try as long as try returns again, for at most briefWait, and returns the last error.
func retryBriefly(ctx context.Context, try func() (again bool, err error)) error {
	for end := time.Now().Add(briefWait); ; {
		again, err := try()
		if !again || time.Now().After(end) || !clock.Sleep(ctx, briefPause) {
			return err
		}
	}
}
