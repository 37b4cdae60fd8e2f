package provision

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: share set, on any server. Does: checks that the changed share would outlast a takeover, stores it, and
// waits until its gateway has applied it. Goes to: commands.go, which stores it.

// uptakeWait bounds the wait for the gateway. It outlasts a takeover, and ends within the command's default timeout.
const uptakeWait = 15 * time.Second

// amendment is one run of Set.
type amendment struct {
	*Service
	id record.VolumeID
	q  client.SetShareRequest

	// These are as of the last call of derive.
	was, next sharemeta.ShareDefinition
	conflict  string
}

// Set changes who may use a share. It stores a key that conflicts with another share's, and then returns ErrIncomplete.
// It must not refuse that key, because two shares of one client could then never get a new one.
func (s *Service) Set(ctx context.Context, id record.VolumeID, q client.SetShareRequest) (r client.ShareReport, err error) {
	a := &amendment{Service: s, id: id, q: q}
	share, err := s.change(ctx, id, q.NoMajority, true, a.derive)
	if err != nil {
		return r, err
	}
	risks, err := a.review(ctx, share)
	if err == nil && !q.DryRun {
		// An unchanged share is stored again all the same, because an earlier command may have reached only a minority.
		share, err = s.change(ctx, id, q.NoMajority, false, a.derive)
	}
	if err != nil {
		return r, err
	}
	r.Already = a.isVoid()
	caveat := ""
	if !q.DryRun {
		if !r.Already {
			s.emit(client.EventShareChanged, share, "the share's settings were changed")
		}
		caveat, err = a.await(ctx, &share)
		if err != nil && len(risks) > 0 { // an error has no warnings, and a repeated command finds no change to warn about
			err = fmt.Errorf("%w; warning: %s", err, strings.Join(risks, "; "))
		}
	} else if a.conflict != "" {
		caveat = "the change would not apply yet: " + a.conflict
	}
	r.Warnings = append(sharespec.Warnings(&a.next.ShareSpec, a.next.Secret), risks...)
	if caveat != "" {
		r.Warnings = append(r.Warnings, caveat)
	}
	r.ShareStatus, _ = s.status(ctx, id)
	r.Share = share
	return r, err
}

// derive applies the request to a definition.
func (a *amendment) derive(was *sharemeta.ShareDefinition) (*sharemeta.ShareDefinition, error) {
	t := a.dir.Metadata()
	if err := a.checkCreated(a.id); err != nil {
		return nil, err
	}
	q := &a.q
	d := *was
	d.Allow = *cmp.Or(q.Allow, &d.Allow)
	d.RootSquash = *cmp.Or(q.RootSquash, &d.RootSquash)
	d.Rules = *cmp.Or(q.Rules, &d.Rules)
	d.LookUpGroups = *cmp.Or(q.LookUpGroups, &d.LookUpGroups)
	d.LeaseSeconds = *cmp.Or(q.LeaseSeconds, &d.LeaseSeconds)
	d.Initiators = *cmp.Or(q.Initiators, &d.Initiators)
	d.Secret = *cmp.Or(q.Secret, &d.Secret)
	d.ShareSpec = sharespec.Normalize(d.ShareSpec)
	if err := cmp.Or(sharespec.Check(&d.ShareSpec), sharespec.CheckSecretOf(&d.ShareSpec, d.Secret)); err != nil {
		return nil, fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
	}
	if err := checkWWN(t, a.id, &d, was.Initiators); err != nil {
		return nil, err
	}
	a.was, a.next = *was, d
	a.conflict = keyConflict(t, a.id, &d)
	if a.conflict != "" && d.Secret == was.Secret && keyConflict(t, a.id, was) == "" { // a new client, and no new key
		return nil, fmt.Errorf("%w: %s; first give them the same key", replica.ErrRefused, a.conflict)
	}
	return &d, nil
}

// checkCreated refuses to change a share whose creation has not finished.
func (s *Service) checkCreated(id record.VolumeID) error {
	t := s.dir.Metadata()
	if e := sharemeta.EntryIn(t, id); e.Pending {
		return fmt.Errorf("%w: the share cannot be changed, because %s", replica.ErrRefused, sharemeta.WhyUnservable(t, &e))
	}
	return nil
}

func (a *amendment) isVoid() bool {
	return a.next.ShareSpec.Equal(&a.was.ShareSpec) && a.next.Secret == a.was.Secret
}

// onlyNamesNodes reports whether the change is one that Kubernetes makes for each pod. It must not wait for gateways,
// because their node may be the one that has failed.
func (a *amendment) onlyNamesNodes(share *client.Share) bool {
	return sharespec.IsForNodes(share) && a.q == client.SetShareRequest{Initiators: a.q.Initiators}
}

// review refuses a change with which no gateway could serve the share. It returns warnings about the next takeover.
func (a *amendment) review(ctx context.Context, share client.Share) (risks []string, err error) {
	if a.isVoid() || a.onlyNamesNodes(&share) {
		return nil, nil
	}
	newSecret := a.next.Secret != a.was.Secret
	status := a.statusWithClients(ctx, a.id, client.RemoveShareRequest{Disconnect: !newSecret, NoMajority: a.q.NoMajority})
	status.ClientsUnknown = status.ClientsUnknown || a.was.Stopped
	if why := whyLoginsFail(&status); newSecret && why != "" {
		risks = append(risks, why+"; give each client the new secret now, and log out and in again there")
	}
	if status.Stranger != "" && a.next.LookUpGroups != a.was.LookUpGroups {
		return nil, fmt.Errorf("%w: this change restarts the share, which cannot start while another host (%s) answers at its address", replica.ErrRefused, status.Stranger)
	}
	if a.conflict != "" { // the gateways would only repeat it
		return risks, nil
	}
	lost, fatal := lostGateways(&status, a.Gateways.Review(ctx, share, a.next.Secret))
	if len(lost) == 0 {
		return risks, nil
	}
	if fatal {
		return nil, fmt.Errorf("%w: no gateway could start the changed share: %s; mend that first", replica.ErrRefused, obstacles(lost))
	}
	return append(risks, "not every gateway can start the changed share: "+obstacles(lost)), nil
}

// whyLoginsFail says which clients a new secret would lock out, or returns "". A session logs in again at each takeover,
// with the secret that it has begun with.
func whyLoginsFail(status *client.ShareStatus) string {
	const risk = "a session keeps its old secret, so the next takeover would lock out "
	if clients := slices.Concat(status.Clients, status.AwaitedClients); len(clients) > 0 {
		return risk + someAddresses(clients)
	}
	if status.ClientsUnknown {
		return risk + "any client that waits for the share"
	}
	return ""
}

// lostGateways returns those of the unable gateways that can serve the share before the change. The loss is fatal if it
// leaves none, or includes a holder whose address no other gateway would claim.
func lostGateways(status *client.ShareStatus, unable []client.ShareGateway) (lost []client.ShareGateway, fatal bool) {
	able := status.Able()
	for _, g := range unable {
		if slices.Contains(able, g.Name) {
			lost = append(lost, g)
			fatal = fatal || len(lost) == len(able) || g.Name == status.Gateway && status.Stranger != ""
		}
	}
	return lost, fatal
}

// await waits until the gateway has applied the stored change. If nobody can confirm that, it says why.
func (a *amendment) await(ctx context.Context, share *client.Share) (caveat string, err error) {
	if a.conflict != "" {
		return "", fmt.Errorf("%w: share %s is changed, but its gateway may still admit clients with the old key, or with none: %s; give them the same key with `blockrepl share set`",
			replica.ErrIncomplete, share.Volume, a.conflict)
	}
	stored, servable := sharemeta.ServableIn(a.dir.Metadata(), a.id)
	if !servable || a.onlyNamesNodes(share) {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, uptakeWait)
	defer cancel()
	switch uptake := a.Gateways.AwaitUptake(ctx, a.id, stored.Version); {
	case uptake.Pending == "":
		return uptake.Caveat, nil
	case a.q.NoMajority: // there may be no master to ask
		return "no gateway has confirmed the change: " + uptake.Pending, nil
	default:
		return "", fmt.Errorf("%w: the change of share %s is stored, but not applied yet: %s; repeat the command to wait again", replica.ErrIncomplete, share.Volume, uptake.Pending)
	}
}
