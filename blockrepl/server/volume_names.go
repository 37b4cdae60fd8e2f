package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume rename, through package lifecycle. Does: renames a running volume. Goes to: connecting
// clients, the status, the metrics and the log.
//
// The state machine, the journal and peer messages keep using the original name.

// RenameVolume renames a volume. Attached clients are not interrupted, and can use the old name until they
// detach. old lists the names that still work.
func (s *Server) RenameVolume(ctx context.Context, name, to string) (old []string, err error) {
	return s.Rename(ctx, name, record.VolumeID{}, client.RenameRequest{To: to})
}

// Rename is like RenameVolume. Unless id is zero, it goes by that.
func (s *Server) Rename(ctx context.Context, name string, id record.VolumeID, q client.RenameRequest) (old []string, err error) {
	switch {
	case !client.ValidName(q.To):
		err = fmt.Errorf("%w: name %q: %w", ErrBadRequest, q.To, ErrName)
	case id.IsZero():
		err = s.lifecycle.Rename(ctx, name, q.To, q.Force)
	default:
		err = s.lifecycle.RenameByID(ctx, id, q.To, q.Force)
	}
	if v := s.Volume(q.To); v != nil && err == nil {
		old = v.names.Load().also
	}
	return old, err
}

// IsStale reports whether the directory knows that the volume is removed, or has continued without this server.
func (v *Volume) IsStale() bool { return v.s.lifecycle.IsStale(lifecycleVolume{v}) }

// names is an immutable set of a volume's names.
type names struct {
	now, first   string
	former, also []string // as in datadir.Entry
}

func namesOf(o *VolumeOptions) *names {
	n := &names{now: o.Name, first: o.Name, former: o.former, also: o.also}
	if len(o.former) > 0 {
		n.first = o.former[0]
	}
	return n
}

// Name is the volume's name.
func (v *Volume) Name() string { return v.names.Load().now }

// options returns the volume's options with its current names.
func (v *Volume) options() VolumeOptions {
	o, n := v.opt, v.names.Load()
	o.Name, o.former, o.also = n.now, n.former, n.also
	return o
}

// Call registers the volume under its new names.
func (h lifecycleServer) Call(e *datadir.Entry) {
	s := h.s
	s.links.Exchange(func() peer.Volume {
		v := s.byID(e.UUID)
		if v == nil {
			return nil
		}
		v.names.Store(namesOf(&VolumeOptions{Name: e.Name, former: e.Former, also: e.Also}))
		s.set.Store(newVolumeSet(s.all()))
		return nil
	})
}

// Uses reports whether a client may still use the name. Shortly after a restart it assumes so, since
// disconnected clients are not persisted.
func (i lifecycleVolume) Uses(name string) bool {
	cs := &i.v.clients
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.conns {
		if c.info.Export == name {
			return true
		}
	}
	for key, at := range cs.cutOff {
		if key.export == name && time.Since(at) < lifecycle.OldNameKept {
			return true
		}
	}
	return slices.Contains(i.v.opt.also, name) && time.Since(i.v.began) < lifecycle.OldNameKept
}

func (i lifecycleVolume) HasWriterAt(ctx context.Context, server record.ServerID) bool {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	list, err := askLoop(ctx, i.v, i.v.rep.Attached)
	return err != nil || slices.ContainsFunc(list, func(e writers.Entry) bool { return e.Server == server })
}

func (i lifecycleVolume) Standing() (st lifecycle.Standing) {
	p := &i.v.published
	leased := i.v.s.opt.Clock() < replica.Time(p.lease.Load()) // first, so that the roster is no older than the lease
	if now := p.standing.Load(); now != nil {
		st = *now
	}
	st.Serving = st.Serving && i.v.fault.reason.Load() == nil
	st.Leased = st.Serving && leased
	if o := &i.v.opt; o.table || o.UUID.IsZero() {
		st.Table = i.v.names.Load().first
	}
	return st
}

func (i lifecycleVolume) SetSettings(ctx context.Context, changes roster.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, i.v.s.opt.PeerTimeout)
	defer cancel()
	_, err := i.v.Command(ctx, func(id uint64) replica.Event { return replica.SetOptions{ID: id, Settings: changes} })
	return err
}

func (h lifecycleServer) Volumes() (list []lifecycle.Volume) {
	for _, v := range h.s.all() {
		list = append(list, lifecycleVolume{v})
	}
	return list
}
