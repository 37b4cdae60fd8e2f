package provision

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
)

// Comes from: a timer that runs while the cluster has a share. Does: compares the shares that this server leads with
// what it saw last. Goes to: the event log.

const (
	// watchEvery is the interval at which a master looks at its shares.
	watchEvery = time.Second
	// unservedAfter is how long a share must be without a serving gateway before that is an event. An ordinary takeover is
	// faster.
	unservedAfter = 10 * time.Second
)

// sighting is what a master has seen of a share.
type sighting struct {
	gateway string    // the gateway that has served the share last, or ""
	since   time.Time // when that gateway took the volume
	absent  time.Time // since when no gateway serves the share; zero while one does
	alarmed bool      // the event for that absence was emitted
}

// next returns the sighting that follows from a status, and the event for the change, or nil.
func (was sighting) next(st *client.ShareStatus, now time.Time) (sighting, *client.StateChange) {
	if st.State == client.ShareStopped {
		return sighting{}, nil
	}
	if st.State != client.ShareServed {
		if was.absent.IsZero() {
			was.absent = now
		}
		if was.alarmed || now.Sub(was.absent) < unservedAfter {
			return was, nil
		}
		was.alarmed = true
		return was, &client.StateChange{Kind: client.EventShareUnserved, Warn: true, Text: "no gateway serves the share: " + st.Reason, Args: map[string]string{"reason": st.Reason}}
	}
	seen := sighting{gateway: st.Gateway, since: st.Since}
	switch {
	case was.gateway != "" && was.gateway != st.Gateway:
		return seen, &client.StateChange{Kind: client.EventShareMoved, Text: fmt.Sprintf("the share has moved from gateway %s to gateway %s", was.gateway, st.Gateway),
			Args: map[string]string{"gateway": st.Gateway, "from": was.gateway}}
	case was.alarmed, was.gateway != "" && !was.since.Equal(st.Since), was.gateway == "" && now.Sub(st.Since) < unservedAfter:
		return seen, &client.StateChange{Kind: client.EventShareServed, Text: "gateway " + st.Gateway + " serves the share", Args: map[string]string{"gateway": st.Gateway}}
	}
	return seen, nil // nothing has changed, or this is a new master and the gateway has served the share all along
}

// emitEvents is the job that emits the events of the shares that this server leads.
func (s *Service) emitEvents(context.Context) error {
	earlier := s.seen
	s.seen = map[string]sighting{}
	for _, st := range s.Led() {
		seen, e := earlier[st.VolumeID].next(&st, s.host.Wall())
		s.seen[st.VolumeID] = seen
		if e != nil {
			e.Volume = st.Volume
			s.host.Emit(*e)
		}
	}
	if len(s.superseded()) > 0 {
		s.retireJob.Wake()
	}
	s.watching.Store(false) // first, so that a share which is created meanwhile wakes the job
	if len(sharemeta.Entries(s.dir.Metadata())) > 0 {
		s.watching.Store(true)
		s.eventJob.Pause(watchEvery)
	}
	return nil
}

// emit adds the event of a command.
func (s *Service) emit(kind client.EventKind, share client.Share, text string) {
	s.host.Emit(client.StateChange{Kind: kind, Volume: share.Volume, Text: text + ": " + sharetext.Summary(&share),
		Args: map[string]string{"kind": string(share.Kind), "at": sharetext.Place(&share.ShareSpec)}})
}
