// Package recovery makes a volume again from an image that has outlived its data directory, and deletes such images at
// the operator's request.
//
// # Promise
//
// The volume has the last writes and the snapshots that the image's disk has kept.
// It gets a new id, since the server has lost its votes. Its predecessor is given up, so a
// server that returns with it sets it aside. No image is changed before the new volume has a master, and none that may
// be newer than the chosen one is changed at all. After a crash at any step the command can be repeated.
//
//	any server      asks all for their found images, and chooses one                      plan.go
//	image's server  gives the predecessor up; copies the logs; notes the new id (RecoveredAs) beside each image;
//	                creates the volume alone, like `volume init --as-is`
//	other members   learn of it as if they had missed its creation, and begin with their own images
//
// The package has no goroutines.
package recovery

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	listImagesRoute  = relay.Route[query, inventory]{Path: "/v1/found"}
	recoverRoute     = relay.Route[plan, client.RecoverReport]{Path: "/v1/found/recover", Long: true}
	assignImageRoute = relay.Route[assignRequest, relay.None]{Path: "/v1/found/bequeath"}
	discardRoute     = relay.Route[client.DiscardRequest, client.FoundImage]{Path: "/v1/found/discard"}
)

// query selects found images, which another data directory has left on a disk, by name, path or volume id.
type query struct {
	Name   string          `json:"name,omitempty"`
	Path   string          `json:"path,omitempty"`
	Volume record.VolumeID `json:"volume,omitzero"`
}

// inventory is a server's answer to a query. Journal and Serving describe that server's copy of query.Volume.
type inventory struct {
	Images  []storage.Found `json:"images,omitempty"`
	Journal bool            `json:"journal,omitempty"`
	Serving bool            `json:"serving,omitempty"`
	Log     bool            `json:"log,omitempty"` // query.Path names an unexplained log of this server
}

// assignRequest asks a server to free Name for the recovered volume, and to store Description beside the found image at
// Path. Path is "" if the server has no image for the new volume.
type assignRequest struct {
	Name        string            `json:"name"`
	Path        string            `json:"path,omitempty"`
	Description disks.Description `json:"description,omitzero"`
}

// Service runs the commands that recover or discard found images, on one server.
type Service struct {
	server *server.Server
	// recovering is held for the path of an image while a command recovers it, because a second command would take the
	// image from the first.
	recovering clock.Locks[string]
}

// New returns the Service of a server, which need not be started yet.
func New(srv *server.Server) *Service {
	s := &Service{server: srv}
	listImagesRoute.Serve(srv.Relay, s.listImages)
	recoverRoute.Serve(srv.Relay, s.recoverHere)
	assignImageRoute.Serve(srv.Relay, s.assignImage)
	discardRoute.Serve(srv.Relay, func(ctx context.Context, q client.DiscardRequest) (client.FoundImage, error) {
		if st, id := srv.Host().Stores.UnexplainedByName(q.Path); st != nil {
			return srv.Storage().DiscardLog(st, id, q)
		}
		return srv.Storage().DiscardFound(ctx, q)
	})
	return s
}

func (s *Service) listImages(_ context.Context, q query) (h inventory, err error) {
	h.Images = slices.DeleteFunc(s.server.Storage().Found(), func(f storage.Found) bool {
		return f.Path != q.Path && (q.Name == "" || f.Volume != q.Name || f.Cluster != "") && (q.Volume.IsZero() || f.Owner != q.Volume)
	})
	st, _ := s.server.Host().Stores.UnexplainedByName(q.Path)
	h.Log = st != nil
	if v := s.server.VolumeByID(q.Volume); v != nil && !q.Volume.IsZero() {
		h.Serving = v.State().Serving
		h.Journal = v.Image != nil && !v.UUID().IsZero() && v.Journal() != nil && v.Journal().Last().Seq > 0
	}
	return h, nil
}

// ask sends a query for found images to all servers that may have disks, and combines their answers.
func (s *Service) ask(ctx context.Context, q query) (f facts) {
	servers := s.server.Directory().View().Where(func(o directory.Seen) bool { return !o.Door })
	for _, r := range listImagesRoute.Within(2*s.server.Host().PeerTimeout).All(ctx, s.server.Relay, servers, q) {
		if r.Err != nil {
			f.silent = append(f.silent, r.From)
			continue
		}
		for i := range r.Answer.Images {
			r.Answer.Images[i].Server = r.From.String() // not the peer's own text, because the name is parsed as a server id later
		}
		f.answering, f.images, f.serving = append(f.answering, r.From), append(f.images, r.Answer.Images...), f.serving || r.Answer.Serving
		if r.Answer.Log {
			f.logs = append(f.logs, r.From)
		}
		if r.Answer.Journal {
			f.journals = append(f.journals, r.From)
		}
	}
	return f
}

// Recover creates the volume q.Volume from a found image, one that has outlived its data directory.
func (s *Service) Recover(ctx context.Context, q client.RecoverRequest) (r client.RecoverReport, err error) {
	if !client.ValidName(q.Volume) {
		return r, fmt.Errorf("%w: volume %q: %w", lifecycle.ErrBadRequest, q.Volume, volume.ErrName)
	}
	if err := s.server.Directory().Refresh(ctx, nil, q.Volume); err != nil && !q.NoMajority {
		return r, err
	}
	first := query{Name: q.Volume}
	if q.From != "" {
		first = query{Path: q.From}
	}
	one, err := identify(&q, s.ask(ctx, first).images)
	if err != nil {
		return r, err
	}
	f := s.ask(ctx, query{Path: one.Path, Volume: one.Owner})
	if !slices.ContainsFunc(f.images, func(im storage.Found) bool { return im.Path == one.Path }) {
		return r, refuse(client.CauseUnavailable, "server %s has stopped answering, or has begun to use %s; try again", one.Server, one.Path)
	}
	f.listed, _ = s.server.Directory().Metadata().Volume(one.Owner)
	p, err := decide(&q, &f)
	if err != nil {
		return r, err
	}
	return recoverRoute.Call(ctx, s.server.Relay, record.MustServerID(p.Image.Server), p)
}

// recoverHere carries out a plan on the server of its image.
func (s *Service) recoverHere(ctx context.Context, p plan) (r client.RecoverReport, err error) {
	unlock, err := s.recovering.Lock(ctx, p.Image.Path)
	if err != nil {
		return r, err
	}
	defer unlock()
	h := s.server.Host()
	q := &p.Request
	o := volume.Options{Name: q.Volume, Size: p.Image.Description.Size, UUID: volume.NewID(h.Rand)}
	if err := cmp.Or(o.Use(p.Options), o.Check(h.Known())); err != nil {
		return r, fmt.Errorf("%w: image %s: %w", lifecycle.ErrBadRequest, p.Image.Path, err)
	}
	o.Image, err = s.server.Storage().PinnedPath(p.Image.Path, o.Name)
	if err != nil {
		return r, err
	}
	o.Template.Began = terms.Event{Cause: terms.Recovered, Origin: terms.Origin{Volume: p.Image.Owner}}
	r = client.RecoverReport{Volume: q.Volume, Image: p.Image.FoundImage, Warnings: p.Warnings}
	r.Members = roster.Strings(o.All())
	// The creation needs a majority, so do not give the predecessor up without one.
	if err := s.server.Directory().CatchUp(ctx, q.NoMajority); err != nil {
		return r, err
	}
	if holders := s.server.Directory().Metadata().Holders(q.Volume); len(holders) > 0 && holders[0].ID != p.GiveUp {
		return r, finding.Errorf("%w; give the image another name: %v", lifecycle.ErrExists, finding.Run("volume recover", "NAME", "--from", p.Image.Path))
	}
	if err := s.checkQuota(&p, &o); err != nil {
		return r, err
	}
	// Without AcceptLoss the image can cause a refusal, which must come before the predecessor is given up.
	loss, err := s.server.Storage().PlanInheritance(ctx, p.Image.Path, q.AcceptLoss, q.DryRun || !q.AcceptLoss)
	if ctx.Err() != nil {
		return r, ctx.Err()
	}
	if err != nil {
		return r, fault.Because(client.CauseNeedsOverride, fmt.Errorf("%w: %w", lifecycle.ErrInUse, err))
	}
	if !q.DryRun {
		loss, err = s.replace(ctx, &p, &o)
	}
	if loss != "" {
		r.Warnings = append(r.Warnings, loss)
	}
	if err != nil || q.DryRun {
		return r, err
	}
	r.UUID = o.UUID.String()
	s.server.Emit(client.StateChange{Volume: q.Volume, Kind: client.EventRestored, Warn: true, Args: map[string]string{"image": p.Image.Path},
		Text: "the volume was made again from the image " + p.Image.Path + "; " + cmp.Or(loss, "it has the last writes and the snapshots of that copy")})
	return r, nil
}

// replace gives the predecessor up, and creates the volume o in its place. loss says what o lacks of the image's copy.
func (s *Service) replace(ctx context.Context, p *plan, o *volume.Options) (loss string, err error) {
	// A command that ran while this one waited for the image may have given the predecessor up.
	if former, _ := s.server.Directory().Metadata().Volume(p.GiveUp); !p.GiveUp.IsZero() && !former.IsRemoved() {
		if _, err := s.server.Lifecycle().RemoveWith(ctx, lifecycle.Removal{ID: p.GiveUp, Skip: lifecycle.Forced}); err != nil {
			return "", fmt.Errorf("give up the former %s: %w", o.Name, err)
		}
	}
	_, err = s.assignImage(ctx, assignRequest{Name: o.Name}) // an earlier attempt may have the image open
	if err == nil {
		loss, err = s.server.Storage().Inherit(ctx, p.Image.Path, o.UUID, p.Request.AcceptLoss, func() error { return s.assignImages(ctx, p, o) })
	}
	if err == nil {
		err = s.server.CreateRecovered(ctx, *o, p.Request.NoMajority)
	}
	if err == nil {
		return loss, nil
	}
	if client.IsRefusal(err) { // only the last step was refused
		err = fmt.Errorf("%w: the recovery of %s has begun: %w", lifecycle.ErrIncomplete, o.Name, err)
	}
	return "", fmt.Errorf("%w; the image is unchanged, so the command can be repeated", err)
}

// checkQuota returns a *directory.QuotaError if the new volume's project has no room for it, even without the predecessor.
// The creation checks that too, but only after the predecessor has been given up.
func (s *Service) checkQuota(p *plan, o *volume.Options) error {
	recovered := directory.Volume{ID: o.UUID, Naming: directory.Naming{Name: o.Name, State: directory.New}, Size: o.Size}
	metadata := s.server.Directory().Metadata()
	if former, listed := metadata.Volume(p.GiveUp); listed {
		former.Change++
		former.State = directory.Removed
		metadata, _ = metadata.Merge(former.Entry())
	}
	return s.server.Lifecycle().Admission.CheckRoom(metadata, recovered)
}

// assignImages records the new volume's id in the description beside each image. It also downgrades the descriptions of
// p.Others, so that those images rank below every image that the new volume describes itself.
func (s *Service) assignImages(ctx context.Context, p *plan, o *volume.Options) error {
	d := p.Image.Description
	if p.Image.Undescribed != "" {
		d = disks.Description{Cluster: s.server.Cluster(), Server: s.server.ID(), Volume: o.UUID, Name: o.Name, Size: o.Size, Standing: client.StandingBehind}
	}
	d.RecoveredAs = o.UUID
	if _, err := s.assignImage(ctx, assignRequest{o.Name, p.Image.Path, d}); err != nil {
		return err
	}
	for _, im := range p.Others { // errors are ignored: a server that fails gets a new image, and keeps the old one
		d := im.Description
		d.RecoveredAs = o.UUID
		d.Epoch = record.Epoch{}
		d.Roster = 0
		d.Ahead = false
		if d.Standing == client.StandingInSync {
			d.Standing = client.StandingBehind
		}
		if to, err := record.ParseServerID(im.Server); err == nil {
			_, _ = assignImageRoute.Call(ctx, s.server.Relay, to, assignRequest{o.Name, im.Path, d})
		}
	}
	assignImageRoute.All(ctx, s.server.Relay, s.server.Linked(), assignRequest{Name: o.Name})
	return nil
}

// assignImage stores the new description beside a found image on this server. It also frees the volume's name if an
// earlier attempt at the recovery holds it, or an unfinished volume from a [[volume]] section of the configuration.
func (s *Service) assignImage(ctx context.Context, q assignRequest) (_ relay.None, err error) {
	if v := s.server.Volume(q.Name); v != nil && v.Options().Servers[0] == s.server.ID() {
		if f, ok := s.server.Disks().Adopted(v.Path()); ok && !v.ID().IsZero() && f.RecoveredAs == v.ID() && v.State().Roster.Number == 0 {
			_, err = s.server.Lifecycle().RemoveWith(ctx, lifecycle.Removal{ID: v.ID(), Skip: lifecycle.Forced})
		}
	}
	s.server.Storage().GiveWay(q.Name)
	if err == nil && q.Path != "" {
		err = s.server.Storage().Bequeath(q.Path, q.Description)
	}
	return relay.None{}, err
}

// Discard deletes a found image or log on whichever server has it.
func (s *Service) Discard(ctx context.Context, q client.DiscardRequest) (client.FoundImage, error) {
	found := s.ask(ctx, query{Path: q.Path})
	if len(found.logs) > 0 {
		return discardRoute.Call(ctx, s.server.Relay, found.logs[0], q)
	}
	f, err := identify(&client.RecoverRequest{From: cmp.Or(q.Path, `""`)}, found.images)
	if err != nil {
		return client.FoundImage{}, err
	}
	return discardRoute.Call(ctx, s.server.Relay, record.MustServerID(f.Server), q)
}
