package arbiter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands about shares, a cordon, and a server that stops. Does: asks the masters for the status of
// shares, starts a move, and waits for moves. Goes to: lead.go on the masters.

const (
	// masterWait bounds how long Move waits for a master that can judge the move. moveWait bounds all of Move.
	masterWait = 5 * time.Second
	moveWait   = 30 * time.Second
	// cordonWait and stopWait bound the wait for the shares to leave a server that is cordoned, or that stops.
	cordonWait = 15 * time.Second
	stopWait   = 8 * time.Second
)

var (
	statusRoute = relay.Route[[]record.VolumeID, []client.ShareStatus]{Path: "/peer/gateways/status", Plain: true}
	moveRoute   = relay.Route[moveRequest, moveReply]{Path: "/peer/gateways/move", Plain: true}
)

type moveRequest struct {
	Volume record.VolumeID `json:"volume"`
	To     string          `json:"to,omitempty"`
	DryRun bool            `json:"dry_run,omitempty"`
}

type moveReply struct {
	To      string             `json:"to,omitempty"`
	Before  client.ShareStatus `json:"before"`
	Refusal string             `json:"refusal,omitempty"`
	Again   bool               `json:"again,omitempty"` // the refusal should end by itself
}

// Status asks the masters about the shares, and returns their statuses in the same order. A share whose master does not
// answer is unserved, with that reason.
func (s *Service) Status(ctx context.Context, list []client.Share) []client.ShareStatus {
	ids := map[record.ServerID][]record.VolumeID{}
	for _, wanted := range list {
		id := directory.ParseUUID(wanted.VolumeID)
		master := s.masterOf(id)
		ids[master] = append(ids[master], id)
	}
	found := map[string]client.ShareStatus{}
	masters := slices.SortedFunc(maps.Keys(ids), record.ServerID.Compare)
	for _, r := range relay.AskAll(ctx, masters, func(ctx context.Context, to record.ServerID) ([]client.ShareStatus, error) {
		return statusRoute.Within(callTimeout).Call(ctx, s.host.Relay, to, ids[to])
	}) {
		for _, status := range r.Answer {
			found[status.VolumeID] = status
		}
	}
	statuses := make([]client.ShareStatus, len(list))
	for i, wanted := range list {
		status, ok := found[wanted.VolumeID]
		if !ok {
			status.State = client.ShareUnserved
			status.ClientsUnknown = true
			status.Reason = "no master of the volume answers; see `" + finding.Run("status", wanted.Volume).Text + "`"
		}
		status.Share = wanted
		statuses[i] = status
	}
	return statuses
}

func (s *Service) serveStatus(_ context.Context, ids []record.VolumeID) (list []client.ShareStatus, err error) {
	for _, id := range ids {
		if status, ok := s.Led(id); ok {
			list = append(list, status)
		}
	}
	return list, nil
}

// Move returns once the named gateway, or any other one if to is "", serves the share. With dryRun it returns the status
// that the share would have.
func (s *Service) Move(ctx context.Context, id record.VolumeID, to string, dryRun bool) (client.ShareStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, moveWait)
	defer cancel()
	q := moveRequest{id, to, dryRun}
	var origin string
	if to == "" && !dryRun {
		// The request may be repeated after it has taken effect. Without a target it would then move the share again.
		choice, err := s.beginMove(ctx, moveRequest{Volume: id, DryRun: true}, false)
		if err != nil {
			return choice.Before, err
		}
		q.To = choice.To
		origin = choice.Before.Gateway
	}
	for begun := false; ; begun = true {
		plan, err := s.beginMove(ctx, q, begun)
		before := plan.Before
		if err != nil || plan.To == before.Gateway && (dryRun || before.State == client.ShareServed) {
			return before, err
		}
		if dryRun {
			return client.ShareStatus{Share: before.Share, State: client.ShareMoving, Gateway: plan.To, Gateways: before.Gateways}, nil
		}
		status := s.awaitServed(ctx, before.Share)
		switch {
		case status.State != client.ShareServed:
			return status, finding.Errorf("%w: the share has begun to move, and is not served yet: %s; see `%v`", replica.ErrUnknown, status.Reason, finding.Run("share show", status.Volume))
		case status.Gateway == plan.To, to == "" && status.Gateway != origin:
			return status, nil
		case status.Gateway != before.Gateway || !status.Since.Equal(before.Since):
			return status, fmt.Errorf("%w: gateway %s has not taken the share (%s), so gateway %s serves it", replica.ErrIncomplete,
				plan.To, obstacleOf(&status, plan.To), status.Gateway)
		}
		// The holder has not yielded, because the master has changed or the other gateway is no longer ready.
		clock.Sleep(ctx, pollEvery)
	}
}

func obstacleOf(status *client.ShareStatus, name string) string {
	i := slices.IndexFunc(status.Gateways, func(g client.ShareGateway) bool { return g.Name == name })
	if i < 0 {
		return "it does not report"
	}
	return cmp.Or(status.Gateways[i].Obstacle, "its log says why")
}

// beginMove has the master begin a move. It waits through a failover of the volume. begun says that a master has accepted
// an earlier request. No error is a refusal then, because the holder may have got that master's order.
func (s *Service) beginMove(ctx context.Context, q moveRequest, begun bool) (moveReply, error) {
	unsure := begun // a master may have begun the move
	for began := s.host.Monotonic(); ; {
		reply, err := moveRoute.Within(callTimeout).Call(ctx, s.host.Relay, s.masterOf(q.Volume), q)
		if err != nil {
			unsure = unsure || !q.DryRun && client.OutcomeOf(err) == client.OutcomeUnknown
			reply = moveReply{Refusal: "the volume's master does not answer: " + err.Error(), Again: true}
		}
		switch {
		case reply.Refusal == "":
			return reply, nil
		case reply.Again && s.host.Monotonic()-began < masterWait && clock.Sleep(ctx, pollEvery):
		case unsure:
			return reply, fmt.Errorf("%w: the share may have begun to move, but %s", replica.ErrUnknown, reply.Refusal)
		case reply.Again:
			return reply, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: %s", replica.ErrRefused, reply.Refusal))
		default:
			return reply, fmt.Errorf("%w: %s", replica.ErrRefused, reply.Refusal)
		}
	}
}

func (s *Service) serveMove(ctx context.Context, q moveRequest) (moveReply, error) {
	reply := moveReply{Refusal: "the volume has no master that serves it", Again: true}
	servable, defined := sharemeta.ServableIn(s.dir.Metadata(), q.Volume)
	if !defined {
		return moveReply{Refusal: "the volume's master knows no share of it", Again: true}, nil
	}
	s.decide(ctx, q.Volume, func(l *led) {
		reply = moveReply{Before: l.Status()}
		reply.Before.Share = servable.Share
		var err error
		if reply.To, err = l.Move(q.To, q.DryRun); err != nil {
			reply.Refusal = err.Error()
			reply.Again = errors.Is(err, election.ErrGathering) || reply.Before.State == client.ShareMoving
		}
	})
	return reply, nil
}

// awaitServed returns the status of a share once it is served, or the last status before ctx has ended.
func (s *Service) awaitServed(ctx context.Context, wanted client.Share) (last client.ShareStatus) {
	for {
		status := s.Status(ctx, []client.Share{wanted})[0]
		if ctx.Err() == nil || last.State == "" {
			last = status
		}
		if last.State == client.ShareServed || !clock.Sleep(ctx, pollEvery) {
			return last
		}
	}
}

// AwaitMoves waits until the shares have left servers that were just cordoned, as far as other gateways can take them. It
// returns the names of the shares that stay.
func (s *Service) AwaitMoves(ctx context.Context, servers []string) (left []string) {
	return s.awaitMoves(ctx, cordonWait, s.all(), servers, func(server string) bool { return !s.isCordoned(server) })
}

func (s *Service) all() (list []client.Share) {
	for _, definition := range s.shares().list {
		list = append(list, definition.Share)
	}
	return list
}

// HeldAt returns the shares that the gateways of a server hold.
func (s *Service) HeldAt(ctx context.Context, server string) []client.ShareStatus {
	return slices.DeleteFunc(s.Status(ctx, s.all()), func(status client.ShareStatus) bool { return !isHeldAt(&status, server) })
}

func isHeldAt(status *client.ShareStatus, servers ...string) bool {
	return slices.ContainsFunc(status.Gateways, func(g client.ShareGateway) bool {
		return g.Name == status.Gateway && slices.Contains(servers, g.Server)
	})
}

// HandOver moves the shares of this server's gateways to other gateways, and keeps new ones away. It is the first step of
// a planned stop, and takes at most stopWait. A share that no other gateway can take stays, and waits for the next start.
func (s *Service) HandOver(ctx context.Context) {
	s.stopping.Store(true)
	s.promptAll()
	held := map[string]bool{}
	s.mu.Lock()
	for _, r := range s.heardLocked(election.Lease) {
		for _, report := range r.last.Reports {
			held[report.VolumeID] = held[report.VolumeID] || report.Phase != election.Idle
		}
	}
	s.mu.Unlock()
	var list []client.Share
	for _, definition := range s.shares().list {
		if held[definition.VolumeID] {
			list = append(list, definition.Share)
		}
	}
	if left := s.awaitMoves(ctx, stopWait, list, []string{s.host.ID.String()}, func(string) bool { return true }); len(left) > 0 {
		s.host.Logger.Warn("no other gateway has taken these shares, so their clients wait", "shares", len(left), "first", left[0])
	}
}

// awaitMoves waits until none of the shares moves, or is held on one of the leaving servers although a gateway on a server
// that suits could take it. It returns the names of the shares that are still held there.
func (s *Service) awaitMoves(ctx context.Context, wait time.Duration, list []client.Share, leaving []string, suits func(server string) bool) (left []string) {
	for began := s.host.Monotonic(); len(list) > 0; {
		left = nil
		waits := false
		for _, status := range s.Status(ctx, list) {
			stays := isHeldAt(&status, leaving...)
			canMove := slices.ContainsFunc(status.Gateways, func(g client.ShareGateway) bool {
				return g.Obstacle == "" && !slices.Contains(leaving, g.Server) && suits(g.Server)
			})
			if stays {
				left = append(left, status.Volume)
			}
			// A master that is handing over does not answer for a moment.
			hasNoMaster := len(status.Gateways) == 0 && s.host.Monotonic()-began < election.Lease
			waits = waits || stays && canMove || status.State == client.ShareMoving || hasNoMaster
		}
		if !waits || s.host.Monotonic()-began >= wait || !clock.Sleep(ctx, 2*pollEvery) {
			break
		}
	}
	return left
}
