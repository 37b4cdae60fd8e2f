package refill

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: clone_steps.go. Does: gives a clone the options of its source, chooses its servers, and creates its
// partial volume there. Goes to: package lifecycle.

// placingWait bounds the wait for other clones to be placed. After it, their masters may be less well spread.
const placingWait = 3 * time.Second

// newPartial creates the partial volume with the settings of v, and adds it to r. o holds the requested servers,
// if any.
func (s *Service) newPartial(ctx context.Context, v *server.Volume, q *client.CloneRequest, o server.VolumeOptions, r *client.CloneReport) error {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	if err := inherit(&o, &status.Config, q); err != nil {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if o.Name, o.Size = r.Partial, r.Bookmark.SizeBytes; q.Local {
		o.Template.Source = v.UUID()
	}
	select { // clones that start together would all choose the same master
	case s.placing <- struct{}{}:
		defer func() { <-s.placing }()
	case <-time.After(placingWait):
	}
	if o, err = s.place(ctx, o, &status.Config.Roster, q, r.Bookmark.Servers); err != nil {
		return err
	}
	if !q.Local || !canDraft(&o, r.Bookmark.Servers) {
		// The partial volume becomes the clone, and the rename does not move its file.
		o.Image, o.Template.Source = filepath.Base(datadir.ImageFile("", q.To)), record.VolumeID{}
	}
	create := s.server.CreateVolume
	if q.DryRun {
		create = s.server.PlanVolume
	}
	o, err = create(ctx, o, q.Force)
	r.Warning = o.Warning
	r.UUID, r.Servers, r.Degraded = o.UUID.String(), words(slices.Concat(o.Servers, o.Async)), client.DegradedBy(words(roster.IDs(o.Absent)))
	return err
}

// without returns s without some keys.
func without(s roster.Settings, keys ...string) roster.Settings {
	for _, key := range keys {
		s = s.With(key, "")
	}
	return s.Apply("")
}

// inherit gives o the options of its source, except its names and its schedule of bookmarks, and those that q asks for.
func inherit(o *server.VolumeOptions, source *wire.State, q *client.CloneRequest) error {
	o.Keep, o.Shared, o.Copies, o.Placement = source.Keep, source.Shared, q.Copies, source.Placement
	o.Placement.HealAfter = cmp.Or(o.Placement.HealAfter, server.NoHealing)
	o.Template.Settings = without(source.Settings.Chosen(), roster.KeyBookmarks)
	if o.OnDegraded = source.OnDegraded; o.OnDegraded == roster.Majority {
		o.OnDegraded = 0 // the default, which is majority if there are enough servers
	}
	switch {
	case !placesAnew(q):
		return nil
	case q.Copies < 0 || q.Copies > replica.MembersMax:
		return fmt.Errorf("%d copies: want 1 to %d", q.Copies, replica.MembersMax)
	case len(q.Servers) > 0:
		return fmt.Errorf("either name the servers, or have them chosen by copies, tags and apart")
	case q.Apart != "":
		if err := placement.CheckWord("apart", q.Apart); err != nil {
			return err
		}
	}
	lasting := source.Appoint(source.Move.To, 0)
	o.Copies = cmp.Or(o.Copies, lasting.Count(roster.Copy))
	o.Placement.Tags, o.Placement.Apart = cmp.Or(strings.Join(q.Tags, ","), source.Tags), cmp.Or(q.Apart, source.Apart)
	return placement.CheckTags(q.Tags)
}

func placesAnew(q *client.CloneRequest) bool {
	return q.Copies != 0 || len(q.Tags) > 0 || q.Apart != ""
}

// place returns o with its servers. Unless q says otherwise, they are those of the source, but for any that is
// draining, full or down and can be replaced. The first is among those that have the bookmark, if any is.
func (s *Service) place(ctx context.Context, o server.VolumeOptions, source *roster.Roster, q *client.CloneRequest, have []string) (server.VolumeOptions, error) {
	draining := func(id record.ServerID) bool { return s.server.Healer().Profile(id).Draining }
	var err error
	if len(o.Servers) == 0 {
		if o.Near = !placesAnew(q); o.Near {
			takeMembers(&o, source)
			o.Async = slices.DeleteFunc(o.Async, draining)
		}
		var plan server.VolumeOptions
		if plan, err = s.server.PlanVolume(ctx, o, q.Force); err == nil {
			o.Servers, o.Witnesses = plan.Servers, plan.Witnesses
			if i := slices.IndexFunc(o.Servers, func(id record.ServerID) bool { return slices.Contains(have, id.String()) }); i > 0 {
				o.Servers[0], o.Servers[i] = o.Servers[i], o.Servers[0]
			}
		} else if !o.Near {
			return o, err
		}
		o.Near = false // after an error the source's own servers may still do, as if the operator had named them
	}
	all := slices.Concat(o.Servers, o.Witnesses, o.Async)
	if i := slices.IndexFunc(all, draining); i >= 0 {
		return o, cmp.Or(err, fmt.Errorf("%w: server %s is being drained; first type `blockrepl server undrain %[2]s`", replica.ErrRefused, all[i]))
	}
	return o, s.server.CheckSettings(o.Template.Settings, all)
}

// takeMembers gives o the members of r, the master first. A move adds a member only for a while.
func takeMembers(o *server.VolumeOptions, r *roster.Roster) {
	for _, m := range r.Members {
		switch {
		case m.ID == r.Move.To:
		case m.Role == roster.Witness:
			o.Witnesses = append(o.Witnesses, m.ID)
		case m.Role == roster.Async:
			o.Async = append(o.Async, m.ID)
		case m.ID == r.Master():
			o.Servers = slices.Insert(o.Servers, 0, m.ID)
		default:
			o.Servers = append(o.Servers, m.ID)
		}
	}
}

// canDraft reports whether enough servers of o have the bookmark to make the clone from their own copies.
func canDraft(o *server.VolumeOptions, have []string) bool {
	lacking := slices.DeleteFunc(slices.Clone(o.Servers), func(id record.ServerID) bool { return slices.Contains(have, id.String()) })
	return !slices.Contains(lacking, o.Servers[0]) && roster.CanFound(slices.Concat(roster.Members(roster.Copy, o.Servers...), roster.Members(roster.Witness, o.Witnesses...)), lacking)
}
