package storage

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: found.go, before a server reuses or deletes a found image by itself. Does: asks the volume's copies
// whether their data descends from that image. Goes to: package leftover, which keeps the image unless a copy confirms.
//
// The directory cannot confirm that, because it may be outdated, and does not show a `volume init`.

var lineageRoute = relay.Route[lineageQuery, lineage]{Path: "/peer/lineage"}

type lineageQuery struct {
	Volume record.VolumeID `json:"volume"`
}

// lineage lists the points at which the operator has defined a volume's content.
type lineage struct {
	// IDs is roster.Roster.Lineage. It is empty if the server has no trusted copy in sync.
	IDs     []uint64 `json:"ids,omitempty"`
	Loss    bool     `json:"loss,omitempty"`    // the operator has accepted a loss at one of the forks
	Serving bool     `json:"serving,omitempty"` // the answer is the master's
}

func lineageOf(r *roster.Roster) lineage {
	return lineage{IDs: r.Lineage(), Loss: !r.Overruled.IsZero()}
}

// continues reports whether the volume has kept the writes of the image that d describes.
func (l lineage) continues(d *disks.Description) bool {
	at := slices.Index(l.IDs, d.Fork)
	return at >= 0 && (at == len(l.IDs)-1 || !forkMayLose(d, l.Loss))
}

// forkMayLose reports whether a later fork may have given up writes that only the image described by d has.
func forkMayLose(d *disks.Description, lossAccepted bool) bool {
	return isWhole(d) && (lossAccepted || d.Ahead || wasOnlyCopy(d))
}

// isWhole reports whether the image holds the volume as of some moment.
func isWhole(d *disks.Description) bool {
	return d.Standing == client.StandingInSync || d.Standing == client.StandingBehind
}

func wasOnlyCopy(d *disks.Description) bool {
	return d.Standing == client.StandingInSync && d.Options[option.Servers] == d.Server.String()
}

// descent says whether a volume's data descends from a found image. A greater value outweighs a lesser one.
type descent uint8

const (
	descentUnknown   descent = iota // no copy in sync has answered
	descentConfirmed                // by every copy in sync that has answered
	descentDoubted                  // by a copy that may be outdated
	descentDenied                   // by the master
)

func descentOf(d *disks.Description, replies relay.Replies[lineage]) (verdict descent) {
	for _, r := range replies {
		switch l := r.Answer; {
		case len(l.IDs) == 0:
		case l.continues(d):
			verdict = max(verdict, descentConfirmed)
		case l.Serving:
			return descentDenied
		default:
			verdict = descentDoubted
		}
	}
	return verdict
}

// askDescent asks the servers about f, and remembers a denial for Found. A partial image needs no confirmation, and
// neither does an image that `volume recover` has given to another volume.
func (s *Storage) askDescent(ctx context.Context, f *Found, servers []record.ServerID) descent {
	if !isWhole(&f.Description) || f.Owner != f.Description.Volume {
		return descentConfirmed
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.host.PeerTimeout)
	defer cancel()
	verdict := descentOf(&f.Description, lineageRoute.All(ctx, s.host.Relay, servers, lineageQuery{f.Owner}))
	if verdict == descentDenied {
		s.overruled.Store(f.on.Handle, f.Owner)
	}
	return verdict
}

func (s *Storage) serveLineage(ctx context.Context, q lineageQuery) (lineage, error) {
	v := s.host.ByID(q.Volume)
	if v == nil || !v.State().Serves {
		return lineage{}, nil
	}
	st, err := v.StatusSoon(ctx)
	if err != nil || st.Distrusted || st.Resync != nil || !st.Config.HasInSync(s.host.ID) {
		return lineage{}, err
	}
	l := lineageOf(&st.Config.Roster)
	l.Serving = st.Serving
	return l, nil
}
