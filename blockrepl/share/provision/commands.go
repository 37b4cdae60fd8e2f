package provision

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: set.go, and share move and remove, on any server. Does: stores the share's next definition. Goes to: the
// directory, or to Gateways for a move.

// withdrawalWait bounds how long a removal waits for the share's gateway to let go of the volume.
const withdrawalWait = 25 * time.Second

// clientsWait bounds how long a removal waits for a new master, or the master of a new share, to learn of the clients.
const clientsWait = 5 * time.Second

// ErrNeedsAdmin marks the refusal of a command about a share that only an admin may manage.
var ErrNeedsAdmin = fault.Kind{
	Cause: client.CauseForbidden, Status: http.StatusForbidden, LacksRight: string(access.ManageShares), Next: "ask an admin of the cluster",
}.New("the share has an address or a port that belongs to the whole cluster")

// checkRight refuses a sender who may not manage such a share. The table of routes cannot do that, because the right
// depends on the stored share.
func checkRight(ctx context.Context, spec *client.ShareSpec) error {
	sender, _ := access.From(ctx)
	if err := access.Decide(sender, access.ManageShares, access.Volume{}); err != nil && sharespec.NeedsAdmin(spec) {
		return fmt.Errorf("%w, because %w", err, ErrNeedsAdmin)
	}
	return nil
}

// change replaces a share's definition by the one that derive returns, which is nil for a removal. It calls derive more
// than once, and returns the share that results or, after a removal, the share that was.
func (s *Service) change(ctx context.Context, id record.VolumeID, force, dryRun bool, derive func(was *sharemeta.ShareDefinition) (*sharemeta.ShareDefinition, error)) (share client.Share, err error) {
	next := func(t *directory.Metadata) (entry sharemeta.Share, _ error) {
		was := sharemeta.EntryIn(t, id).Definition
		if was == nil {
			return entry, errNoShare(t, id)
		}
		if err := checkRight(ctx, &was.ShareSpec); err != nil {
			return entry, err
		}
		d, err := derive(was)
		v, _ := t.Volume(id)
		share = cmp.Or(d, was).Of(&v)
		return sharemeta.Share{Volume: id, Definition: d}, err
	}
	if !dryRun {
		defer s.lockShare(ctx, id)()
	}
	if err := s.dir.CatchUp(ctx, force); err != nil {
		return share, err
	}
	if dryRun {
		_, err = next(s.dir.Metadata())
	} else {
		_, err = s.register(force).Change(ctx, next)
	}
	return share, err
}

func (s *Service) lockShare(ctx context.Context, id record.VolumeID) (unlock func()) {
	return s.dir.Lock(ctx, "change the share of "+id.String())
}

func (s *Service) register(force bool) dirsync.Register[sharemeta.Share] {
	return dirsync.Register[sharemeta.Share]{Directory: s.dir, Force: force, Tell: true}
}

// Move hands a share to another gateway.
func (s *Service) Move(ctx context.Context, id record.VolumeID, q client.MoveShareRequest) (r client.ShareReport, err error) {
	_ = s.dir.Refresh(ctx, []directory.Key{sharemeta.ShareKey(id)}) // a move needs only the volume's majority, and not the cluster's
	t := s.dir.Metadata()
	e := sharemeta.EntryIn(t, id)
	if e.Definition == nil {
		return r, errNoShare(t, id)
	}
	if err := checkRight(ctx, &e.Definition.ShareSpec); err != nil {
		return r, err
	}
	if why := sharemeta.WhyUnservable(t, &e); why != "" {
		return r, fmt.Errorf("%w: the share cannot be moved, because %s", replica.ErrRefused, why)
	}
	if now, _ := s.status(ctx, id); now.State == client.ShareServed && now.Gateway == q.To {
		return client.ShareReport{ShareStatus: now, Already: true}, nil
	}
	r.ShareStatus, err = s.Gateways.Move(ctx, id, q.To, q.DryRun)
	return r, err
}

// Remove removes a share, or forgets a dormant one. The volume keeps its data.
func (s *Service) Remove(ctx context.Context, id record.VolumeID, q client.RemoveShareRequest) (r client.ShareReport, err error) {
	if err := s.dir.CatchUp(ctx, q.NoMajority); err != nil {
		return r, err
	}
	if dormant := sharemeta.DormantIn(s.dir.Metadata(), id); dormant != nil {
		return s.forget(ctx, id, dormant, q)
	}
	r.ShareStatus = s.statusWithClients(ctx, id, q)
	if !q.DryRun && cmp.Or(checkRight(ctx, &r.ShareSpec), checkNoClients(&r.ShareStatus, q)) == nil {
		if err := s.noteWithdrawn(ctx, id, &r.Share, q.NoMajority); err != nil {
			return r, err
		}
	}
	r.Share, err = s.change(ctx, id, q.NoMajority, q.DryRun, func(*sharemeta.ShareDefinition) (*sharemeta.ShareDefinition, error) {
		return nil, checkNoClients(&r.ShareStatus, q)
	})
	if err != nil || q.DryRun {
		return r, err
	}
	s.emit(client.EventShareRemoved, r.Share, "the share was removed")
	if err := s.awaitWithdrawal(ctx, id); err != nil {
		return r, finding.Errorf("%w: share %s is removed, but its gateway may still hold the volume: %v; see `%v`", replica.ErrIncomplete, r.Volume, err, finding.Run("status", r.Volume))
	}
	r.ShareStatus = client.ShareStatus{Share: r.Share, State: client.ShareUnserved, Reason: "it was removed"}
	return r, nil
}

// statusWithClients returns the status of a share. It waits a little for the list of clients, if a removal needs that.
func (s *Service) statusWithClients(ctx context.Context, id record.VolumeID, q client.RemoveShareRequest) client.ShareStatus {
	for began := s.host.Clock(); ; {
		status, _ := s.status(ctx, id)
		if !needsClients(&status, q) || s.host.Clock().Sub(began) >= clientsWait || !clock.Sleep(ctx, servedPoll) {
			return status
		}
	}
}

// needsClients reports whether a removal lacks the list of the share's clients. A removal without a majority does not need
// the list, because there may be no master that could supply it.
func needsClients(status *client.ShareStatus, q client.RemoveShareRequest) bool {
	return status.ClientsUnknown && !q.Disconnect && !q.NoMajority
}

// checkNoClients refuses a removal that could leave a client hanging.
func checkNoClients(status *client.ShareStatus, q client.RemoveShareRequest) error {
	var why string
	cause := client.CauseInUse
	switch {
	case q.Disconnect:
		return nil
	case len(status.Clients) > 0:
		why = fmt.Sprintf("clients are connected to share %s: %s; unmount and log out there", status.Volume, someAddresses(status.Clients))
	case sharespec.IsForNodes(&status.Share) && status.State == client.ShareUnserved:
		// The CSI driver removes a leftover share without Disconnect, before it deletes the volume. It would wait for ever
		// if no node can serve the share, and Kubernetes deletes no volume whose claim has a pod.
		return nil
	case len(status.AwaitedClients) > 0:
		why = fmt.Sprintf("clients may be waiting to reconnect to share %s: %s; unmount and log out there, and repeat the command when the share has been served for half a minute",
			status.Volume, someAddresses(status.AwaitedClients))
	case needsClients(status, q):
		cause = client.CauseUnavailable
		why = fmt.Sprintf("clients may be waiting for share %s, which is not served now (%s); repeat the command when the share is served", status.Volume, status.Reason)
	default:
		return nil
	}
	return fault.Because(cause, fault.WithFlagAdvice(fmt.Errorf("%w: %s", replica.ErrRefused, why), "or, if they may hang or get errors, add --disconnect"))
}

func someAddresses(addresses []netip.Addr) string {
	var names []string
	for _, address := range addresses {
		names = append(names, address.String())
	}
	return units.Some(names, namesListedMax)
}

func (s *Service) awaitWithdrawal(ctx context.Context, id record.VolumeID) error {
	ctx, cancel := context.WithTimeout(ctx, withdrawalWait)
	defer cancel()
	return s.Gateways.AwaitWithdrawal(ctx, id)
}

// forget removes a dormant share.
func (s *Service) forget(ctx context.Context, id record.VolumeID, dormant *client.Share, q client.RemoveShareRequest) (r client.ShareReport, err error) {
	r.ShareStatus = client.ShareStatus{Share: *dormant, State: client.ShareUnserved, Reason: sharetext.WasDormant}
	if err := checkRight(ctx, &dormant.ShareSpec); err != nil || q.DryRun {
		return r, err
	}
	if err := s.noteWithdrawn(ctx, id, dormant, q.NoMajority); err != nil {
		return r, err
	}
	e := sharemeta.EntryIn(s.dir.Metadata(), id)
	return r, s.dir.Commit(ctx, q.NoMajority, sharemeta.Share{Volume: id, Promised: e.Promised, Dormant: sharemeta.DormantShare{Version: e.Dormant.Version + 1}}.Entry())
}
