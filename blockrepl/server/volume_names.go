package server

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: volume rename, through package lifecycle. Does: renames a running volume. Goes to: connecting
// clients, the status, the metrics and the log.
//
// The state machine, the journal and peer messages keep using the original name.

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

// named is a log handler that adds the volume's current name, and merges warnings across volumes.
type named struct {
	slog.Handler
	of *Volume
}

func (h named) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn {
		return h.of.s.logMerger.handle(ctx, h.Handler, h.of.Name(), r)
	}
	return h.Handler.WithAttrs([]slog.Attr{slog.String("volume", h.of.Name())}).Handle(ctx, r)
}

func (h named) WithAttrs(attrs []slog.Attr) slog.Handler {
	return named{h.Handler.WithAttrs(attrs), h.of}
}
func (h named) WithGroup(name string) slog.Handler { return named{h.Handler.WithGroup(name), h.of} }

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

// caller identifies a client and the volume name that it used.
type caller struct{ export, identity string }

// cutOffMax bounds the clients that are remembered as cut off; beyond it the others count as gone.
const cutOffMax = 1024

// noteLeft remembers a client that may reconnect. The caller holds mu.
func (cs *clients) noteLeft(c *Conn) {
	key := caller{c.info.Export, c.info.Identity}
	if c.left.Load() {
		delete(cs.cutOff, key)
		return
	}
	if len(cs.cutOff) >= cutOffMax {
		maps.DeleteFunc(cs.cutOff, func(_ caller, at time.Time) bool { return time.Since(at) >= lifecycle.OldNameKept })
	}
	if len(cs.cutOff) < cutOffMax {
		cs.cutOff[key] = time.Now()
	}
}
