package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/schedule"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: set and volume create. Does: converts between the typed options of requests and reports, and
// roster.Settings. Goes to: replica.SetOptions.

// scrubEveryMin and scrubEveryMax bound scrub_every.
const (
	scrubEveryMin = time.Second
	scrubEveryMax = 366 * 24 * time.Hour
)

// parseSettings validates the settings of a request, and returns them as changes for Settings.Apply.
func parseSettings(q *client.SetRequest) (changes roster.Settings, err error) {
	for key, text := range map[string]*string{roster.KeyLabel: q.Label, roster.KeyOrigin: q.Origin} {
		if text == nil {
			continue
		}
		if err := roster.CheckText(key, *text); err != nil {
			return "", fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		changes = changes.WithText(key, *text)
	}
	if q.ScrubEverySeconds != nil {
		seconds := *q.ScrubEverySeconds
		if seconds != 0 && (seconds < int64(scrubEveryMin.Seconds()) || seconds > int64(scrubEveryMax.Seconds())) {
			return "", fmt.Errorf("%w: scrub_every of %d seconds: want at most a year, or off", server.ErrBadRequest, seconds)
		}
		value := ""
		if every := time.Duration(seconds) * time.Second; every != roster.DefaultScrubEvery {
			value = every.String()
		}
		changes = changes.With(roster.KeyScrubEvery, value)
	}
	if q.Bookmarks != nil {
		plan, err := schedule.Parse(*q.Bookmarks)
		if err != nil {
			return "", fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		changes = changes.With(roster.KeySnapshots, plan.String())
	}
	if q.Follow != "" {
		follow, err := roster.ParseFollow(q.Follow)
		if err != nil {
			return "", fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		changes = changes.With(roster.KeyPromoted, "").With(roster.KeyFetched, "").With(roster.KeyFollow, follow.Stored())
	}
	return withLimits(changes, q.IOPS, q.BandwidthBytes)
}

// startSchedule gives a new volume its schedule. The first server is the master, unless it is down.
func (d *API) startSchedule(ctx context.Context, o *volume.Options, plan string) (first error) {
	for _, id := range o.Servers {
		_, err := server.SetRoute.On(o.Name, o.UUID).Command(ctx, d.server.Relay, id, client.SetRequest{Bookmarks: &plan})
		if err == nil {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return first
}

// settingsOf returns nil if all settings have their defaults.
func settingsOf(s roster.Settings) *client.Settings {
	if s.Chosen() == "" {
		return nil
	}
	iops, bandwidth := s.Limits()
	return &client.Settings{IOPS: iops, BandwidthBytes: bandwidth,
		ScrubEverySeconds: int64(s.ScrubEvery().Seconds()), Bookmarks: s.Get(roster.KeySnapshots), Follow: s.Follow().Stored()}
}
