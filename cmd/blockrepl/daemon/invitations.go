package daemon

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `blockrepl server invite`, then `blockrepl join`. Does: stores the new server's certificate and hands
// it out once. Goes to: the new server, and the cluster's server list.

const (
	// invitationsMax bounds the stored invitations, including used ones. When the list is full, a new invitation
	// replaces the oldest used or expired one, or else the oldest of all.
	invitationsMax = 32
	// inviteMin and inviteMax bound how long an invitation is valid.
	inviteMin, inviteMax = time.Minute, 7 * 24 * time.Hour
)

// invitations holds the invitations that this server issued.
type invitations struct {
	mu   sync.Mutex
	list []*invitation // the oldest first
	path string        // backing file; "" keeps them in memory only
	log  *slog.Logger
}

// invitation is an entry of DATA/invitations.
type invitation struct {
	client.InviteRequest           // Keys is cleared on redemption or expiry
	Ends                 time.Time `json:"ends"`
	Used                 time.Time `json:"used,omitzero"`
	origin
}

// origin says which revocations end an invitation. It is zero if release 0.5.0 has stored the invitation.
type origin struct {
	// Inviter is the certificate of the admin who has sent the invitation, as DER. It is nil if a local user has.
	Inviter []byte `json:"inviter,omitempty"`
	// Departure is the time of trust.Guard.LastDeparture when a local user sent the invitation. It can lie in the future.
	Departure time.Time `json:"departure,omitzero"`
}

// precedes reports whether the invitation is older than a revocation with that time.
func (v *invitation) precedes(until time.Time) bool {
	return until.After(v.Departure) && until.After(v.Ends.Add(-time.Duration(v.ValidSeconds)*time.Second))
}

// add stores an invitation, replacing any earlier one for the same server.
func (i *invitations) add(q client.InviteRequest, from origin, now time.Time) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.list = slices.DeleteFunc(i.list, func(o *invitation) bool { return o.Server == q.Server })
	if len(i.list) == invitationsMax {
		spent := max(0, slices.IndexFunc(i.list, func(o *invitation) bool { return o.Keys == "" }))
		i.list = slices.Delete(i.list, spent, spent+1)
	}
	v := &invitation{InviteRequest: q, origin: from, Ends: now.Add(time.Duration(q.ValidSeconds) * time.Second)}
	i.list = append(i.list, v)
	i.scheduleExpiryLocked(v, now)
	return i.saveLocked()
}

// errNotInvited means that no invitation matches the token.
var errNotInvited = errors.New("this server knows no invitation with that token")

// redeem calls use with the invitation that matches secret, and marks it used if use succeeds.
func (i *invitations) redeem(secret []byte, now time.Time, use func(*invitation) error) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	proof := sha256.Sum256(secret)
	var found *invitation
	for _, v := range i.list {
		if now.After(v.Ends) {
			v.Keys = ""
		}
		if bytes.Equal(v.Proof, proof[:]) {
			found = v
		}
	}
	switch {
	case found == nil:
		return errNotInvited
	case !found.Used.IsZero():
		return fmt.Errorf("the token for server %s was used %s ago, and works once", found.Server, term.HumanDuration(now.Sub(found.Used)))
	case now.After(found.Ends):
		return fmt.Errorf("the token for server %s expired %s ago", found.Server, term.HumanDuration(now.Sub(found.Ends)))
	}
	if err := use(found); err != nil {
		return err
	}
	found.Used = now
	found.Keys = ""
	if err := i.saveLocked(); err != nil { // the join has already succeeded
		i.log.Warn("an invitation was used, but its keys could not be deleted from the disk", "peer", found.Server, "err", err)
	}
	return nil
}

// InviteAgain is the advice for a token that cannot be used.
const InviteAgain = "type `blockrepl server invite` again, for a new token"

// joinAdvice returns the advice for a join that has failed with err. The error of a missing majority advises
// --no-majority, which `blockrepl join` does not have.
func joinAdvice(err error) string {
	if _, few := errors.AsType[*directory.NoMajorityError](err); few {
		return "that flag belongs to `blockrepl server invite`, which prints a new token; or repeat this command once a majority answers, because this token stays valid until it expires"
	}
	return InviteAgain
}

// invite serves POST /v1/invite, and its dry run.
func (r *reloader) invite(w http.ResponseWriter, req *http.Request) {
	var q client.InviteRequest
	err := json.NewDecoder(req.Body).Decode(&q)
	if err == nil {
		err = r.checkInvite(&q)
	}
	if err == nil && req.URL.Path == client.PlanInvitePath {
		operation.Answer(w, client.InviteReport{})
		return
	}
	if err == nil && !isLimited(&q) { // a limited door (proxy) keeps its old certificate until the invitation is used
		err = withCertificate(req.Context(), &q, r.server.Trust().Invite)
	}
	if err == nil {
		err = r.invited.add(q, r.originOf(req), time.Now())
	}
	if err != nil {
		r.log.Warn("command refused", "command", "invite", "peer", q.Server, "err", err)
		admin.Fail(w, err, "")
		return
	}
	r.log.Info("a server is invited to join the cluster", "peer", q.Server, "addr", q.Addr, "valid", time.Duration(q.ValidSeconds)*time.Second)
	cfg := r.cfg.Load()
	operation.Answer(w, client.InviteReport{Addr: cfg.Server(cfg.ID).Addr})
}

// checkInvite runs the checks of a join in advance, so that the operator sees problems when inviting.
func (r *reloader) checkInvite(q *client.InviteRequest) error {
	cfg := r.cfg.Load()
	id, err := record.ParseServerID(q.Server)
	if err == nil {
		err = client.Addr(q.Addr).Check()
	}
	if err != nil {
		return err
	}
	if r.keys.links == nil {
		return NoPeerTLSError(cfg.ID)
	}
	if valid := time.Duration(q.ValidSeconds) * time.Second; valid < inviteMin || valid > inviteMax || len(q.Proof) != sha256.Size {
		return fmt.Errorf("an invitation is valid for %s to %s", term.Duration(inviteMin), term.Duration(inviteMax))
	}
	ca, chain, err := invitedCertificates(q)
	if err != nil {
		return err
	}
	if of, err := cert.VerifyDaemon(chain, r.keys.links.Roots(), cfg.Cluster, time.Now()); err != nil {
		return fmt.Errorf("the servers would not accept the new server: %w; name the directory with the cluster's own CA, --dir", err)
	} else if of != q.Server {
		return fmt.Errorf("the new server's certificate is that of server %s, and not that of the invited server", of)
	}
	if !r.keys.now().peers.HasCA(ca) { // the join token identifies this exact certificate of the CA
		return fmt.Errorf("server %s has another certificate of this CA, as after an extension: type `blockrepl cert renew` first", cfg.ID)
	}
	if limit, limited := cert.LimitOf(chain[0]); limited {
		return r.checkDoorInvite(id, limit)
	}
	return r.server.Membership().CheckJoin(id, q.Addr, q.NoMajority)
}

// invitedCertificates returns the CA's certificate in an invitation, and the new server's chain.
func invitedCertificates(q *client.InviteRequest) (ca *x509.Certificate, chain []*x509.Certificate, err error) {
	first, rest := pem.Decode([]byte(q.Keys))
	second, _ := pem.Decode(rest)
	if second == nil {
		return nil, nil, errors.New("the new server's certificate is missing from the invitation")
	}
	if chain, err = cert.ParseChain([][]byte{first.Bytes, second.Bytes}); err != nil {
		return nil, nil, fmt.Errorf("the new server's certificate: %w", err)
	}
	return chain[0], chain[1:], nil
}

// withCertificate calls f with the new server's certificate.
func withCertificate(ctx context.Context, q *client.InviteRequest, f func(context.Context, *x509.Certificate) error) error {
	_, chain, err := invitedCertificates(q)
	if err != nil {
		return err
	}
	return f(ctx, chain[0])
}

// NoPeerTLSError explains that server id cannot invite others without peer TLS.
func NoPeerTLSError(id string) error {
	return fmt.Errorf("server %s has no [peer_tls], without which a new server could not prove that it is the invited one: make certificates with `blockrepl cert create`, configure them on every server, and restart them", id)
}

// errPlanned ends the dry run of a join, which must leave its invitation unused.
var errPlanned = errors.New("a dry run")

// join serves POST client.JoinPath, and its dry run. The caller needs a token but no certificate.
func (r *reloader) join(w http.ResponseWriter, req *http.Request) {
	var q client.JoinRequest
	if err := json.NewDecoder(req.Body).Decode(&q); err != nil {
		admin.Refuse(w, "this is not a request to join the cluster: its body cannot be decoded", InviteAgain)
		return
	}
	cfg := r.cfg.Load()
	out := client.JoinReport{Cluster: cfg.Cluster, PeerTimeoutMS: time.Duration(cfg.PeerTimeout).Milliseconds(), FixedTimeout: cfg.FixedTimeout}
	out.LocalNBD = !slices.ContainsFunc(cfg.NBD, func(a client.Addr) bool { return !a.Local() })
	shared, err := cfg.SharedWith(backupmeta.ArchiveIn(r.server.Directory().Metadata()).Values)
	if err != nil {
		r.log.Warn("cannot send the cluster-wide settings to the new server", "err", err)
	}
	out.Shared = shared
	err = r.invited.redeem(q.Secret, time.Now(), func(v *invitation) error {
		if err := r.checkInviter(req.Context(), v); err != nil {
			return err
		}
		i := &v.InviteRequest
		out.Server = i.Server
		out.Addr = client.Addr(i.Addr)
		if req.URL.Path == client.PlanJoinPath {
			return cmp.Or(r.checkInvite(i), errPlanned)
		}
		out.Keys = i.Keys // out is not sent if the join fails
		if isLimited(i) {
			return r.joinLimited(req.Context(), i, &out)
		}
		id, err := record.ParseServerID(i.Server)
		replaces := r.server.Trust().Knows(id)
		if err == nil {
			err = r.server.Membership().CheckJoin(id, i.Addr, i.NoMajority)
		}
		if err == nil { // repeated from invite, because the certificate may have been revoked since
			err = withCertificate(req.Context(), i, r.server.Trust().Invite)
		}
		if err == nil {
			err = r.server.Membership().Join(req.Context(), id, i.Addr, i.NoMajority)
		}
		if err == nil && replaces {
			err = withCertificate(req.Context(), i, r.server.Trust().Replace)
			if err != nil {
				err = partlyDone{err}
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, errPlanned) {
		r.log.Warn("a server may not join the cluster: its request to join was refused", "addr", req.RemoteAddr, "err", err)
		admin.Fail(w, err, joinAdvice(err))
		return
	}
	out.Servers = r.serversFor(out.Server)
	operation.Answer(w, out)
}

func (r *reloader) originOf(req *http.Request) origin {
	if der := certificateOf(req); der != nil {
		return origin{Inviter: der}
	}
	return origin{Departure: r.server.Trust().LastDeparture(req.Context()).Until}
}

// checkInviter refuses an invitation if the certificate with which it was sent has been revoked since. Without a
// certificate, any admin may have sent it.
func (r *reloader) checkInviter(ctx context.Context, v *invitation) error {
	if v.Inviter == nil {
		if last := r.server.Trust().LastDeparture(ctx); v.precedes(last.Until) {
			return fault.Because(client.CauseState, fmt.Errorf("the token for server %s is void, because it may come from %s, who has been revoked since", v.Server, last.Name))
		}
		return nil
	}
	inviter, err := x509.ParseCertificate(v.Inviter)
	if err != nil {
		return fault.Because(client.CauseDamaged, fmt.Errorf("read who has invited server %s: %w", v.Server, err))
	}
	err = r.server.Trust().Confirm(ctx, inviter, v.NoMajority)
	if e, refused := errors.AsType[*trust.RefusedError](err); refused {
		return fault.Because(client.CauseState, fmt.Errorf("the token for server %s is void, because it comes from %s %s, whose certificate is revoked", v.Server, e.Role, e.Name))
	}
	return err
}

// serversFor returns the [[server]] sections for the configuration file of the new server self: one for each other
// server that has run. It skips duplicates, because a file must not name one address twice.
func (r *reloader) serversFor(self string) (list []client.ServerAddress) {
	members := r.server.Membership()
	for _, s := range members.Addresses() {
		a := client.ServerAddress{Server: s.ID.String(), Addr: client.Addr(s.Addr)}
		listed := slices.ContainsFunc(list, func(o client.ServerAddress) bool { return o.Server == a.Server || o.Addr == a.Addr })
		if a.Server != self && !listed && a.Addr.Reachable() && !members.Entry(s.ID).Awaited() {
			list = append(list, a)
		}
	}
	return list
}
