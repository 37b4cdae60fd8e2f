package recovery

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the servers' answers. Does: chooses the image to recover and the members of the new volume, or refuses.
// This file does no I/O.

// facts is what the cluster knows about one volume.
type facts struct {
	images []storage.Found
	listed directory.Volume // the volume's entry in the cluster's directory; zero if it has none
	// The servers that may hold volumes, by whether they have answered.
	answering, silent []record.ServerID
	logs              []record.ServerID // the servers with an unexplained log of that path
	journals          []record.ServerID // the servers that have a copy of the volume with its journal
	serving           bool              // one of the servers is the volume's running master
}

// plan describes a recovery that has passed its checks: the chosen image, and the options of the new volume.
type plan struct {
	Request client.RecoverRequest `json:"request"`
	Image   storage.Found         `json:"image"`
	// Others are the volume's images on other servers that are no newer than Image, and so may be overwritten.
	Others []storage.Found `json:"others,omitempty"`
	// GiveUp is the volume that has the requested name now, and that the recovery removes. It is zero if there is none.
	GiveUp   record.VolumeID `json:"give_up,omitzero"`
	Options  option.Values   `json:"options"` // includes the members; the server with Image is the first
	Warnings []string        `json:"warnings,omitempty"`
}

func refuse(cause client.Cause, format string, args ...any) error {
	return fault.Because(cause, fmt.Errorf("%w: %s", lifecycle.ErrInUse, fmt.Sprintf(format, args...)))
}

// identify returns one image of the volume that q means, among the images that match q's name or path. If they belong
// to several volumes, it prefers a volume that has the name now, and takes a removed volume last.
func identify(q *client.RecoverRequest, matches []storage.Found) (storage.Found, error) {
	all := matches
	matches = slices.DeleteFunc(slices.Clone(all), func(f storage.Found) bool {
		return !f.Description.RecoveredAs.IsZero() && f.Owner != f.Description.RecoveredAs && slices.ContainsFunc(all, func(o storage.Found) bool { return o.Owner == f.Description.RecoveredAs })
	})
	for _, fate := range []client.Fate{client.FateLiving, client.FateOverruled, client.FateUnknown, client.FateGivenUp, client.FateRemoved, ""} {
		like := slices.DeleteFunc(slices.Clone(matches), func(f storage.Found) bool { return f.Fate != fate })
		if slices.ContainsFunc(like, func(f storage.Found) bool { return f.Owner != like[0].Owner }) {
			return storage.Found{}, refuse(client.CauseAmbiguous, "several volumes were called %s; choose an image with --from: %s", q.Volume, listed(like))
		}
		if len(like) > 0 {
			return like[0], nil
		}
	}
	return storage.Found{}, finding.Errorf("%w: no server that answers has found an image %s; `%v` names the images", lifecycle.ErrNotFound, cmp.Or(q.From, "of "+q.Volume), finding.Run("disk list"))
}

// listedMax bounds the images that a message names.
const listedMax = 6

func listed(images []storage.Found) string {
	var parts []string
	for _, f := range images[:min(len(images), listedMax)] {
		parts = append(parts, fmt.Sprintf("%s on %s (%s since %s)", f.Path, f.Server, f.Standing, f.Since.Format("2006-01-02 15:04:05 MST")))
	}
	return strings.Join(parts, ", ")
}

// compareRosters orders two images by the last roster (membership) that their servers knew, the older first.
func compareRosters(a, b *storage.Found) int {
	return cmp.Or(a.Description.Epoch.Compare(b.Description.Epoch), cmp.Compare(a.Description.Roster, b.Description.Roster))
}

// compareImages orders images by how many of the volume's writes they can be expected to have. Among otherwise equal
// images the master's ranks highest, because a master applies a write first.
func compareImages(a, b storage.Found) int {
	standings := []client.Standing{client.StandingPartial, client.StandingBehind, client.StandingInSync}
	led := func(f *storage.Found) int {
		return slices.Index([]record.ServerID{f.Description.Epoch.Server}, f.Description.Server)
	}
	return cmp.Or(cmp.Compare(slices.Index(standings, a.Standing), slices.Index(standings, b.Standing)), compareRosters(&a, &b), cmp.Compare(led(&a), led(&b)))
}

// decide plans the recovery of the volume of f.images.
func decide(q *client.RecoverRequest, f *facts) (p plan, err error) {
	p = plan{Request: *q, Image: slices.MaxFunc(f.images, compareImages)}
	if i := slices.IndexFunc(f.images, func(im storage.Found) bool { return im.Path == q.From }); i >= 0 {
		p.Image = f.images[i]
	}
	living := f.listed.State == directory.Living
	if living && f.listed.Name == q.Volume {
		p.GiveUp = f.listed.ID
	}
	later := slices.DeleteFunc(slices.Clone(f.images), func(im storage.Found) bool {
		return im.Standing == client.StandingPartial || compareImages(im, p.Image) <= 0 && compareRosters(&im, &p.Image) <= 0
	})
	o, warnings := f.options(&p.Image)
	silent := slices.DeleteFunc(o.All(), func(id record.ServerID) bool { return !slices.Contains(f.silent, id) })
	losses := f.lossWarnings(&p.Image)
	ended := p.Image.Fate == client.FateRemoved || p.Image.Fate == client.FateGivenUp
	switch replaces := !living || !p.GiveUp.IsZero(); {
	case !p.GiveUp.IsZero() && f.serving:
		return p, refuse(client.CauseExists, "volume %s is running; to look into the image, give it another name: %v", q.Volume, finding.Run("volume recover", "NAME", "--from", p.Image.Path))
	case !p.GiveUp.IsZero() && len(f.journals) > 0 && !q.AcceptLoss:
		return p, refuse(client.CauseNeedsOverride, "server %s has a copy of %s with its journal and snapshots; `%v` says which writes that copy lacks; to give the copy up and use the image, add --accept-loss",
			f.journals[0], q.Volume, finding.Run("volume promote", q.Volume, "--server", f.journals[0].String(), "--dry-run"))
	case replaces && len(silent) > 0 && !q.NoMajority:
		return p, refuse(client.CauseUnavailable, "no answer from %s, which may have a newer copy of %s; start %[1]s; or, if that is gone for good, add --no-majority", roster.Names(silent), q.Volume)
	case ended && len(f.silent) > 0 && q.From == "" && !q.NoMajority:
		return p, refuse(client.CauseUnavailable, "the image of %s is that of a removed volume, and there is no answer from %s, which may have a later volume of that name; start %[2]s; or, to use this image, add --from %s",
			q.Volume, roster.Names(f.silent), p.Image.Path)
	case len(later) > 0 && q.From == "":
		return p, refuse(client.CauseAmbiguous, "it is unknown which image of %s is newer; choose one with --from: %s", q.Volume, listed(append(later, p.Image)))
	case len(losses) > 0 && !q.AcceptLoss && (q.From == "" || p.Image.Standing == client.StandingPartial): // --from asks for just that state
		return p, refuse(client.CauseNeedsOverride, "%s: %s; to use that image nevertheless, add --accept-loss", p.Image.Path, losses[0])
	case replaces:
		p.Others = slices.DeleteFunc(slices.Clone(f.images), func(im storage.Found) bool {
			return im.Server == p.Image.Server || slices.ContainsFunc(later, func(l storage.Found) bool { return l.Path == im.Path })
		})
	}
	if others := o.All()[1:]; len(others) > 0 && disks.IsPinned(p.Image.Path) { // they would overwrite whatever they have at that path
		o = volume.Options{Servers: o.Servers[:1]}
		warnings = append(warnings, fmt.Sprintf("the volume has one copy, and lacks its former members %s and the option on_degraded; "+
			"restart them without its [[volume]] table, if any, and use `blockrepl volume member add`, which needs --accept-loss to overwrite their devices", roster.Names(others)))
	}
	p.Options, p.Warnings = valuesOf(&o, p.Image.Description.Options), append(losses, warnings...)
	return p, nil
}

// lossWarnings returns warnings about writes that the image's copy never had.
func (f *facts) lossWarnings(im *storage.Found) []string {
	since := im.Since.Format("2006-01-02 15:04:05 MST")
	switch {
	case im.Undescribed != "":
		return []string{"the image has no description, so its age and the volume's options are unknown"}
	case im.Standing == client.StandingPartial:
		return []string{"the image was still being filled with data, so parts of it are old or missing"}
	case im.Standing == client.StandingBehind:
		return []string{"the copy was out of sync on " + since + ", and lacks the writes that it had missed"}
	case f.listed.CompareRoster(im.Description.Epoch, im.Description.Roster) > 0,
		slices.ContainsFunc(f.images, func(o storage.Found) bool { return compareRosters(&o, im) > 0 }):
		return []string{"the volume went on after this copy had stopped, at some time after " + since + "; the image lacks those writes"}
	}
	return nil
}

// options returns the members of the new volume. They are the former members that the cluster still has. If a member's
// disk is now in another server, that server takes the member's place, unless that server was a member too.
func (f *facts) options(chosen *storage.Found) (o volume.Options, warnings []string) {
	var was volume.Options
	_ = was.Use(option.Values(chosen.Description.Options).Only(isMember)) // the error is ignored, because a damaged description is never read
	roles := map[roster.Role]*[]record.ServerID{roster.Copy: &o.Servers, roster.Witness: &o.Witnesses, roster.Async: &o.Async}
	members := slices.Concat(roster.Members(roster.Copy, was.Servers...), roster.Members(roster.Witness, was.Witnesses...), roster.Members(roster.Async, was.Async...))
	holder := record.MustServerID(chosen.Server)
	o.Servers = []record.ServerID{holder}
	for _, m := range members {
		id := m.ID
		for _, im := range f.images {
			at := record.MustServerID(im.Server)
			if im.Description.Server == m.ID && (id == m.ID || im.Path == chosen.Path) && (at == m.ID || !slices.Contains(was.All(), at)) {
				id = at
			}
		}
		switch {
		case slices.Contains(o.All(), id):
		case chosen.Cluster == "" && (slices.Contains(f.answering, id) || slices.Contains(f.silent, id)):
			*roles[m.Role] = append(*roles[m.Role], id)
		default:
			warnings = append(warnings, fmt.Sprintf("the cluster lacks the former member %s; `blockrepl volume member add` adds another", id))
		}
	}
	if len(o.Servers) < 2 {
		o.Witnesses = nil
	}
	return o, warnings
}

func isMember(o *option.Option) bool { return o.Change == option.ByMember }

// valuesOf returns the options from an image's description, with the members of o. It drops on_degraded=majority if
// there are fewer than three servers, because so few cannot fail over.
func valuesOf(o *volume.Options, described option.Values) option.Values {
	values := described.Only(func(o *option.Option) bool { return !isMember(o) && o.Name != option.Image })
	if len(o.Servers)+len(o.Witnesses) < 3 && values[option.OnDegraded] == roster.Majority.String() {
		values = values.Only(option.Except(option.OnDegraded))
	}
	return values.With(o.MemberValues())
}
