package server

import (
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
