package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that drain, heal and level, and the placement options of other commands.
// Does: decodes and validates. Goes to: package heal.

func (d *API) fleetCommands() {
	d.mux.HandleFunc("GET /v1/moves", func(w http.ResponseWriter, r *http.Request) {
		report, err := d.moves(r.Context(), r.URL.Query().Get("from"))
		answerOrRefuse(w, report, err)
	})
	d.mux.HandleFunc("POST /v1/cordon", d.serveCordon)
	fleetCommand(d, "drain", (*heal.Healer).Drain)
	fleetCommand(d, "drain-disk", (*heal.Healer).DrainDisk)
	fleetCommand(d, "heal", (*heal.Healer).Heal)
	fleetCommand(d, "level", func(h *heal.Healer, ctx context.Context, q client.LevelRequest) (client.MoveReport, error) {
		attached := map[[2]string]bool{}
		for _, v := range d.Survey(ctx, "").ClusterVolumes {
			for _, s := range v.Served {
				attached[[2]string{v.Name, s.Server}] = s.Clients > 0
			}
		}
		return h.Level(ctx, q, func(volume, server string) bool { return attached[[2]string{volume, server}] })
	})
}

func fleetCommand[Request, Report any](d *API, what string, do func(*heal.Healer, context.Context, Request) (Report, error)) {
	d.mux.HandleFunc("POST /v1/"+what, func(w http.ResponseWriter, r *http.Request) {
		var q Request
		var report Report
		err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q)
		if err == nil {
			report, err = do(d.server.Healer(), r.Context(), q)
		}
		if err != nil {
			d.opt.Logger.Warn("command refused", "command", what, "err", err)
		} else {
			d.opt.Logger.Info("command done", "command", what, "request", fmt.Sprintf("%+v", q))
		}
		answerOrRefuse(w, report, err)
	})
}

func answerOrRefuse(w http.ResponseWriter, report any, err error) {
	if err != nil {
		refuse(w, err)
		return
	}
	answer(w, report)
}

// parsePlacement validates placement options. A nil healAfter yields zero.
func parsePlacement(healAfter *int64, tags []string, apart string) (p roster.Placement, err error) {
	seconds := *cmp.Or(healAfter, new(int64))
	if seconds < 0 || seconds > int64(roster.HealAfterMax.Seconds()) {
		err = fmt.Errorf("heal_after of %d seconds: want at most a year, or off", seconds)
	}
	if err = cmp.Or(err, placement.CheckTags(tags)); err == nil && apart != "" {
		err = placement.CheckWord("apart", apart)
	}
	if err != nil {
		return p, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	tags = slices.Compact(slices.Sorted(slices.Values(tags)))
	return roster.Placement{HealAfter: time.Duration(seconds) * time.Second, Tags: strings.Join(tags, ","), Apart: apart}, nil
}

// createPlacement copies the placement options of q to o.
func createPlacement(o *volume.Options, q *client.CreateRequest) (err error) {
	switch {
	case q.Copies < 0 || q.Copies > replica.MembersMax:
		return fmt.Errorf("%w: %d copies: want 1 to %d", server.ErrBadRequest, q.Copies, replica.MembersMax)
	case len(q.Servers) > 0 && (q.Copies != 0 || !q.Chosen && (len(q.Tags) > 0 || q.Apart != "")):
		return fmt.Errorf("%w: either name the servers, or have them chosen by copies, tags and apart", server.ErrBadRequest)
	}
	o.Copies = q.Copies
	if o.Placement, err = parsePlacement(q.HealAfterSeconds, q.Tags, q.Apart); q.HealAfterSeconds != nil {
		o.Placement.HealAfter = cmp.Or(o.Placement.HealAfter, volume.NoHealing)
	}
	return err
}

// setPlacement copies the placement options of q to ev.
func setPlacement(ev *replica.SetOptions, q *client.SetRequest) error {
	p, err := parsePlacement(q.HealAfterSeconds, *cmp.Or(q.Tags, new([]string)), *cmp.Or(q.Apart, new(string)))
	ev.Apart = q.Apart
	if q.HealAfterSeconds != nil {
		ev.HealAfter = &p.HealAfter
	}
	if q.Tags != nil {
		ev.Tags = &p.Tags
	}
	return err
}

// checkNewMember returns an error if a server that is not yet a member could not stay one.
func (d *API) checkNewMember(ctx context.Context, v *volume.Volume, id record.ServerID) error {
	status, err := v.StatusSoon(ctx)
	if _, member := status.Config.Member(id); member || err != nil {
		return err
	}
	return d.checkNotDraining(id)
}

func (d *API) checkNotDraining(ids ...record.ServerID) error {
	for _, id := range ids {
		if d.server.Healer().Profile(id).Draining {
			return fmt.Errorf("%w: server %s is being drained; first type `blockrepl server undrain %[2]s`", replica.ErrRefused, id)
		}
	}
	return nil
}

// placementOf returns nil if no option is set.
func placementOf(p roster.Placement) *client.Placement {
	if p == (roster.Placement{}) {
		return nil
	}
	return &client.Placement{HealAfterSeconds: int64(p.HealAfter.Seconds()), Tags: placement.Split(p.Tags), Apart: p.Apart}
}

// move adds the replacement of a member to the explanation. The text omits exact times, so that status can
// fold volumes with the same trouble.
func (t *diagnosis) move(m *client.CopyMove) {
	if m == nil {
		return
	}
	text := m.From + " is queued for replacement"
	switch {
	case m.State == client.MoveBlocked:
		text, t.Words.Next = m.From+" is not being replaced: "+m.Reason, cmp.Or(m.Next, t.Words.Next)
	case m.State == client.MoveRunning:
		text = m.To + " is replacing " + m.From
		if t.State == client.StateDegraded && m.Reason == "" {
			t.Words.Next = ""
		}
		if m.Reason != "" {
			text += ", but " + m.Reason
		}
	case m.LeftSeconds > 0:
		text = fmt.Sprintf("%s will be replaced within %d min", m.From, (m.LeftSeconds+59)/60)
	}
	t.Seen = append(t.Seen, text)
}
