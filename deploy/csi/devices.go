package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The kernel holds a device's socket, so I/O continues while the driver is down. Only a reconnect, after a restart
// of the host's server, needs the driver; until then requests wait.

// backendPrefix starts the backend identifier that the kernel stores with an NBD device. A backendID in JSON follows.
// The "1" in the prefix is the version of that format.
const backendPrefix = attach.BackendCSI + "1:"

// backendID is all that a restarted driver needs to reconnect a device.
type backendID struct {
	Node     string `json:"node"`
	ID       string `json:"id"`
	Volume   string `json:"volume"`
	Client   string `json:"client"`
	Token    uint64 `json:"token"`
	ReadOnly bool   `json:"read_only"`
	// Staging is the hash of a staging path if the device serves only that path. It is "" for a volume's first device
	// on a node.
	Staging string `json:"staging,omitempty"`
}

// deviceKey identifies one of a node's devices: by its volume's id and, if the device serves only one staging path, by
// the hash of that path.
type deviceKey struct{ id, staging string }

func (m backendID) key() deviceKey { return deviceKey{m.ID, m.Staging} }

func stagingHash(path string) string { return digest(path, digestLength) }

func (m backendID) String() string {
	text, _ := json.Marshal(m) // cannot fail: m has only strings, numbers and a bool
	return backendPrefix + string(text)
}

func parseBackendID(text string) (m backendID, ok bool) {
	text, ok = strings.CutPrefix(text, backendPrefix)
	return m, ok && json.Unmarshal([]byte(text), &m) == nil
}

// devices are the kernel devices of one node.
type devices struct {
	cluster
	ctx  context.Context // its end stops the goroutines that keep the devices connected
	node string
	nbd  client.Addr
	log  *slog.Logger
	wg   sync.WaitGroup

	recent atomic.Pointer[clusterState] // the last state that locate has read; shared by all devices that wait for their volume

	mu    sync.Mutex
	byKey map[deviceKey]*device
}

// device is an attached volume.
type device struct {
	backendID
	path string // "/dev/nbd128"
	stop context.CancelFunc
	done chan struct{} // closed when the goroutine that reconnects the device has ended
}

// adopt finds the devices that an earlier driver process attached on this node, and keeps them connected from now on.
func (ds *devices) adopt() {
	for path, text := range attach.BackendIDs() {
		if m, ok := parseBackendID(text); ok && m.Node == ds.node {
			ds.keep(m, ds.local(m, path))
		}
	}
}

func (ds *devices) wait() { ds.wg.Wait() }

// get returns the device that serves a volume at a staging path, or nil.
func (ds *devices) get(id, staging string) *device {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return cmp.Or(ds.byKey[deviceKey{id, stagingHash(staging)}], ds.byKey[deviceKey{id: id}])
}

// all returns the devices of a volume.
func (ds *devices) all(id string) []*device {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(ds.byKey)), func(d *device) bool { return d.ID != id })
}

// attached reports whether the kernel's device at d.path is still this attachment. After a detach, the path may belong
// to another volume.
func (d *device) attached() bool {
	return d != nil && attach.BackendIDs()[d.path] == d.backendID.String()
}

// usable reports whether the device is attached and has not lost its volume.
func (d *device) usable() bool { return d.attached() && !clock.IsClosed(d.done) }

// attach connects a new kernel device to the export e. staging becomes the device's backendID.Staging.
func (ds *devices) attach(ctx context.Context, e client.ExportName, staging string) (*device, error) {
	m := backendID{Node: ds.node, ID: e.ID, Volume: e.Volume, Client: e.Client, Token: e.Token, ReadOnly: e.ReadOnly, Staging: staging}
	l := ds.local(m, "")
	patient := l.Locate
	began := time.Now()
	l.Locate = func(ctx context.Context) (string, error) { return ds.locate(ctx, m.ID, began) }
	next := deviceFirst
	err := l.Connect(ctx, func() (string, error) { return freeDevice(&next) })
	switch _, fenced := errors.AsType[*client.OldTokenError](err); {
	case fenced:
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is no longer published to this node: Kubernetes has detached it, or given it to another node", e.Volume)
	case errors.Is(err, client.ErrNoVolume):
		return nil, status.Error(codes.NotFound, err.Error())
	case err != nil:
		return nil, status.Error(codes.Unavailable, errorText(err))
	}
	l.Locate = patient
	return ds.keep(m, l), nil
}

// freeDevice returns the first unused /dev/nbdN from number *next on, and advances next. It skips a device that is
// still bind-mounted at a pod's path, because that pod would reach the new volume.
func freeDevice(next *int) (string, error) {
	table, err := readMounts()
	if err != nil {
		return "", err
	}
	taken := attach.BackendIDs()
	for *next < deviceFirst+devicesMax {
		path := fmt.Sprint("/dev/nbd", *next)
		*next++
		if taken[path] == "" && len(table.of(path)) == 0 {
			return path, nil
		}
	}
	return "", fmt.Errorf("all %d devices are in use", devicesMax)
}

// keep starts the goroutine that reconnects a device until it is detached or lost.
func (ds *devices) keep(m backendID, l *attach.Local) *device {
	path := l.Device
	ctx, stop := context.WithCancel(ds.ctx)
	d := &device{backendID: m, path: path, stop: stop, done: make(chan struct{})}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.byKey[m.key()] = d
	ds.wg.Go(func() {
		defer close(d.done)
		for {
			err := l.Keep(ctx)
			if err == nil || ctx.Err() != nil {
				return
			}
			if errors.Is(err, attach.ErrLost) {
				ds.log.Error("device disconnected, its requests fail", "device", path, "volume", m.Volume, "err", err)
				return
			}
			ds.log.Warn("device not reconnected yet", "device", path, "volume", m.Volume, "err", errorText(err))
			clock.Sleep(ctx, keepRetry)
		}
	})
	return d
}

// detach disconnects a device unless it is in use.
func (ds *devices) detach(d *device) error {
	if d.attached() {
		if err := attach.Detach(d.path, io.Discard); err != nil {
			return status.Error(codes.Internal, err.Error())
		}
	}
	d.stop()
	<-d.done
	ds.mu.Lock()
	defer ds.mu.Unlock()
	delete(ds.byKey, d.key())
	return nil
}

func (ds *devices) local(m backendID, path string) *attach.Local {
	var missing, last time.Time // the times of the first and the latest of the consecutive searches that found the volume gone
	return &attach.Local{Device: path, BackendID: m.String(), Server: ds.nbd, Log: ds.log,
		Export: client.ExportName{Volume: m.Volume, ID: m.ID, Client: m.Client, Token: m.Token, ReadOnly: m.ReadOnly},
		Locate: func(ctx context.Context) (string, error) {
			name, err := ds.locate(ctx, m.ID, time.Time{})
			if err == nil {
				last = time.Time{}
				return name, nil
			}
			if time.Since(last) > goneAfter {
				missing = time.Now()
			}
			last = time.Now()
			if last.Sub(missing) < goneAfter { // wait before reporting it as gone, because failing the device's requests cannot be undone
				return "", nil
			}
			return "", err
		}}
}

// locate returns a volume's current name, "" if that is unknown now, or an error if the volume is gone. It may use a
// cached state of the cluster, but none from before since, a time at which the volume must have existed.
func (ds *devices) locate(ctx context.Context, id string, since time.Time) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, locateWait)
	defer cancel()
	s := ds.recent.Load()
	if s == nil || s.began.Before(since) || time.Since(s.began) > stateShared {
		var err error
		if s, err = ds.readState(ctx); err != nil {
			return "", nil
		}
		ds.recent.Store(s)
	}
	switch v, err := ds.lookUp(ctx, s, id); {
	case notFound(err):
		return "", fmt.Errorf("%w: %s", client.ErrNoVolume, id)
	case err != nil:
		return "", nil
	default:
		return v.Name, nil
	}
}
