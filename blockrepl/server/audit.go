package server

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package audit, and the events. Does: connects the audit trail to the server's links, and gives events their
// actors. Goes to: package audit on the peers.

// The trail is copied whenever there is a link, even one without TLS, as the volumes are.
var (
	fetchAuditRoute = relay.Route[audit.Want, audit.Page]{Path: "/peer/audit/fetch", Plain: true, SkipsAdmit: true}
	offerAuditRoute = relay.Route[audit.Offer, relay.None]{Path: "/peer/audit/offer", Plain: true, SkipsAdmit: true}
)

// Audit returns this server's copy of the audit trail. The server must have been started.
func (s *Server) Audit() *audit.Trail { return s.audit }

func (s *Server) openAudit() {
	o := &s.opt
	s.audit = audit.New(audit.Options{Server: o.ID, Incarnation: s.host.Data.Identity.Incarnation, Data: o.DataDir, Files: s.host.Data.Own, Wall: o.Wall,
		Logger: o.Logger, Jobs: s.host.Jobs.Part(nil, o.Logger), Cluster: auditCluster{s}, Metadata: s.directory.Metadata, Door: o.Door})
	fetchAuditRoute.Serve(s.Relay, func(_ context.Context, q audit.Want) (audit.Page, error) { return s.audit.ServeFetch(q) })
	offerAuditRoute.Serve(s.Relay, func(ctx context.Context, q audit.Offer) (relay.None, error) {
		return relay.None{}, s.audit.ServeOffer(ctx, relay.CallOf(ctx).From, q)
	})
}

// auditCluster implements audit.Cluster.
type auditCluster struct{ s *Server }

func (c auditCluster) Peers() []audit.Peer {
	var before, after []audit.Peer
	for _, seen := range c.s.directory.View().Peers() {
		p := audit.Peer{ID: seen.ID, Door: seen.Door, Linked: c.s.host.Links.To(seen.ID) != nil}
		if p.ID.Compare(c.s.opt.ID) < 0 {
			before = append(before, p)
		} else {
			after = append(after, p)
		}
	}
	return slices.Concat(after, before)
}

func (c auditCluster) IsRetired(server string) bool {
	id, _ := record.ParseServerID(server) // the directory does not list the zero id
	listed, _ := c.s.directory.Metadata().Server(id)
	return listed.State == directory.Retired
}

func (c auditCluster) Fetch(ctx context.Context, from record.ServerID, q audit.Want) (audit.Page, error) {
	return fetchAuditRoute.Within(c.s.opt.PeerTimeout).Call(c.asServer(ctx), c.s.Relay, from, q)
}

func (c auditCluster) Offer(ctx context.Context, to record.ServerID, q audit.Offer) error {
	_, err := offerAuditRoute.Within(2*c.s.opt.PeerTimeout).Call(c.asServer(ctx), c.s.Relay, to, q)
	return err
}

// asServer drops the identity of the reader for whom lines are fetched, because this server stores all of them.
func (c auditCluster) asServer(ctx context.Context) context.Context {
	return access.With(ctx, access.OfServer(c.s.opt.ID.String()))
}

// DeclareEvents says which kinds of events each command causes, for ActFor.
func (s *Server) DeclareEvents(causes map[string][]client.EventKind) { s.actors.Declare(causes) }

// ActFor notes that this server works on the command in the identity of ctx, so that the command's events name their
// actor. The caller must call end, and says there whether the work may have had an effect.
func (s *Server) ActFor(ctx context.Context) (end func(effect bool)) {
	id, _ := access.From(ctx)
	if id.Command == "" {
		return func(bool) {}
	}
	actor := audit.ActorOf(id)
	if len(id.Volumes) != 1 && len(s.directory.Metadata().Projects()) > 0 {
		actor.For = "" // the claim may name a volume of another project than the event's
	}
	return s.actors.Begin(actor.String(), id)
}

// attribute gives an event its actor, and records a takeover in the audit trail. It does not block.
func (s *Server) attribute(e *client.StateChange) {
	if e.Kind != client.EventTakeover {
		e.Actor = s.actors.Of(e)
		return
	}
	actor := client.Actor{Kind: "client", Name: e.Args["client"]}
	e.Actor = actor.String()
	var id record.VolumeID
	if v := s.Volume(e.Volume); v != nil {
		id = v.UUID()
	}
	s.audit.Record(&audit.Entry{AuditEntry: client.AuditEntry{Actor: actor, Command: "takeover", Outcome: client.OutcomeDone,
		Volumes: []client.AuditVolume{audit.VolumeOf(s.directory.Metadata(), e.Volume, id)},
		Args:    map[string]string{"holder": audit.Name(e.Args["holder"]), "server": e.Args["server"]}}})
}

// teamOf serves as events.Options.TeamOf.
func (s *Server) teamOf(volume string) string {
	if s.directory == nil { // the disks open first
		return ""
	}
	return s.directory.Metadata().TeamOf(volume)
}

// recordFirstUse records the first use of a certificate that nobody has registered. It does not block.
func (s *Server) recordFirstUse(c client.IssuedCertificate, from string) {
	actor := client.Actor{Kind: string(access.Certificate), Name: c.Name, Role: c.Role, From: from}
	switch c.Role {
	case client.HolderAdmin, client.HolderOperator:
	case client.HolderView:
		actor.Role = string(access.Viewer)
	default:
		actor = client.Actor{Kind: "client", Name: c.Name, From: from}
	}
	s.audit.Record(&audit.Entry{AuditEntry: client.AuditEntry{Actor: actor, Command: "cert first-use", Outcome: client.OutcomeDone, Args: trust.AuditArguments(c)}})
}
