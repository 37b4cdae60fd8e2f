package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/schedule"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func setCommand() *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change options of a volume",
		UsageText: "blockrepl volume set VOLUME KEY=VALUE... [--admin ADDR]",
		Description: `Asks the master of VOLUME to change its options, on all servers at once. The options in the
configuration count only when a volume is created.

  on_degraded  what happens when a server in sync is silent:
               suspend   writes wait for it
               continue  the master writes alone; see docs/promises.md for what that costs
               majority  the others continue without it while more than half of the servers
                         answer, and replace a silent master. Needs three servers or more.
                         A server with a full disk counts as silent
  keep         how much is kept for servers that are away. Beyond it, or when a disk gets
               full, they are resynced

  history      for how long one can go back to any moment, such as 24h or 7d; off: not at all,
               and what was kept for it goes. See docs/bookmarks.md for what it costs
  snapshots    which snapshots are taken by the clock, and how many of each are kept, such as
               hourly:24,daily:7,weekly:4,monthly:12, or off
  scrub_every  the time in which each copy reads and checks all its data, such as 7d, or off
               (default: 30d)

  iops         the requests per second of all clients together, such as 2000, or off
  bandwidth    the bytes per second that they read and write, such as 100MiB, or off.
               Requests beyond a limit wait. See docs/limits.md

  follow       master: the server at which the only writer has stayed for 30 s becomes the
               master; copy: a server without a copy also gets one, after 10 minutes; or off.
               Setting it ends the effect of an earlier "blockrepl volume promote"
  heal_after   how long a member may be away or out of sync before it is replaced, such as 1h,
               or off. See docs/fleet.md
  tags         the tags that a server needs to receive a copy, as ssd,fast, or off
  apart        the label of place in which all members must differ, such as zone, or off.
               Existing members follow tags and apart at the next
               "blockrepl server balance --move-copies"

  label        a text of at most 128 bytes that says what the volume is for, or off. Status,
               the page and the metrics show it. A clone does not inherit it

Every server in sync must answer, and more than half of all. With on_degraded=majority a
silent one is left out first.

EXAMPLES:
   blockrepl volume set vol0 on_degraded=majority
   blockrepl volume set vol0 keep=32GiB --admin 127.0.0.1:10821
   blockrepl volume set vol0 history=24h
   blockrepl volume set vol0 bookmarks=hourly:24,daily:7,weekly:4
   blockrepl volume set vol0 iops=2000 bandwidth=100MiB
   blockrepl volume set vol0 heal_after=30m apart=zone

EXIT STATUS:
   0 done   1 an error   2 not an option   3 refused   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: set,
	}
}

var setKeys = []string{"on_degraded", "keep", "history", "bookmarks", "scrub_every", "iops", "bandwidth", "follow", "heal_after", "tags", "apart", "label"}

func set(c *cli.Context) error {
	if err := term.CheckArgs(c, 2, 1+len(setKeys), "VOLUME and KEY=VALUE"); err != nil {
		return err
	}
	request, err := parseSet(c.Args().Tail())
	if err != nil {
		return err
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	var r client.SetReport
	err = command(c, a.Set, c.Args().First(), request, &r, func(w io.Writer) {
		var now []string // a slow server may omit some
		if r.OnDegraded != "" {
			now = append(now, "on_degraded "+r.OnDegraded)
		}
		if r.KeepBytes != 0 {
			now = append(now, "keep "+config.Size(r.KeepBytes).String())
		}
		if r.HistorySeconds != nil {
			now = append(now, "history "+config.PeriodOf(*r.HistorySeconds).String())
		}
		if r.Settings != nil || request.ScrubEverySeconds != nil || request.Bookmarks != nil || request.Follow != "" {
			now = append(now, settingsText(r.Settings))
		}
		if request.IOPS != nil && *request.IOPS == 0 {
			now = append(now, "iops off")
		}
		if request.BandwidthBytes != nil && *request.BandwidthBytes == 0 {
			now = append(now, "bandwidth off")
		}
		if r.Placement != nil || request.HealAfterSeconds != nil {
			now = append(now, placementText(r.Placement))
		}
		if request.Label != nil {
			now = append(now, "label "+cmp.Or(r.Label, *request.Label, "off"))
		}
		fmt.Fprintf(w, "%s: %s\n", r.Volume, strings.Join(now, ", "))
	})
	if err == nil && (request.Tags != nil || request.Apart != nil || request.HealAfterSeconds != nil) {
		warnUnhealable(c, a, &r)
	}
	return err
}

// warnUnhealable warns if a volume's new options leave no server to heal it. They are not refused, because the
// operator may be about to tag the servers.
func warnUnhealable(c *cli.Context, a *client.Client, r *client.SetReport) {
	if r.Placement == nil || len(r.Placement.Tags) == 0 && r.Placement.Apart == "" {
		return
	}
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	st, _ := a.ClusterStatus(ctx, "") // the options are set, and `status` repeats the warning
	v := st.ClusterVolume(r.Volume)
	if v == nil {
		return
	}
	w := c.App.Writer
	if c.Bool("json") {
		w = c.App.ErrWriter
	}
	v.Placement = r.Placement
	st.ClusterVolumes = []client.ClusterVolume{*v}
	for _, text := range unhealableTexts(capacity.Unhealable(&st)) {
		fmt.Fprintln(w, text)
	}
}

// parseSet reads KEY=VALUE words.
func parseSet(words []string) (client.SetRequest, error) {
	var q client.SetRequest
	seen := map[string]bool{}
	for _, word := range words {
		key, value, ok := strings.Cut(word, "=")
		if !ok {
			return q, term.Usagef("set: %q: use KEY=VALUE, such as on_degraded=majority", word)
		}
		if seen[key] {
			return q, term.Usagef("set: %s is given twice", key)
		}
		seen[key] = true
		switch key {
		case "on_degraded":
			if _, err := roster.ParseOnDegraded(value); err != nil {
				return q, term.Usagef("set: %w", err)
			}
			q.OnDegraded = value
		case "follow":
			if _, err := roster.ParseFollow(value); err != nil {
				return q, term.Usagef("set: %w", err)
			}
			q.Follow = value
		case "keep":
			n, err := config.ParseSize(value)
			if err == nil && n < config.MinKeep {
				err = fmt.Errorf("keep %s: want at least %s", n, config.MinKeep)
			}
			if err != nil {
				return q, term.Usagef("set: %w", err)
			}
			q.KeepBytes = int64(n)
		case "history":
			h, err := config.ParseHistory(value)
			if err != nil {
				return q, term.Usagef("set: %w", err)
			}
			seconds := int64(time.Duration(h).Seconds())
			q.HistorySeconds = &seconds
		case "bookmarks", "scrub_every", "iops", "bandwidth":
			if err := setSetting(&q, key, value); err != nil {
				return q, term.Usagef("set: %w", err)
			}
		case "heal_after", "tags", "apart":
			if err := setPlacement(&q, key, value); err != nil {
				return q, term.Usagef("set: %w", err)
			}
		case "label":
			if err := roster.CheckText(key, value); err != nil {
				return q, term.Usagef("set: %w", err)
			}
			q.Label = &value
			if value == "off" {
				q.Label = new("")
			}
		default:
			return q, term.Usagef("set: unknown option %q%s; you can set: %s", key, term.DidYouMean(key, setKeys), strings.Join(setKeys, ", "))
		}
	}
	return q, nil
}

func setSetting(q *client.SetRequest, key, value string) error {
	switch key {
	case "iops":
		n, err := units.ParseIOPS(value)
		q.IOPS = &n
		return err
	case "bandwidth":
		n, err := units.ParseBandwidth(value)
		q.BandwidthBytes = &n
		return err
	case "bookmarks":
		plan, err := schedule.Parse(value)
		if value == "" {
			err = errors.New("snapshots: want a schedule such as hourly:24,daily:7, or off")
		}
		q.Bookmarks = new(plan.String())
		return err
	}
	every, err := config.ParseDays(value)
	if value == "off" {
		every = 0
	} else if err != nil || every < time.Second || every > 366*24*time.Hour {
		return fmt.Errorf("scrub_every %q: want a time of at most 366d, such as 7d, or off", value)
	}
	q.ScrubEverySeconds = new(int64(every.Seconds()))
	return nil
}

func defaultSettings() *client.Settings {
	return &client.Settings{ScrubEverySeconds: int64(roster.DefaultScrubEvery.Seconds())}
}

// settingsText formats a volume's settings. s may be nil.
func settingsText(s *client.Settings) string {
	s = cmp.Or(s, defaultSettings())
	text := "snapshots " + cmp.Or(s.Bookmarks, "off") + ", scrub_every " + config.PeriodOf(s.ScrubEverySeconds).String() + ", follow " + cmp.Or(s.Follow, "off")
	return strings.TrimSuffix(text+", "+units.Limits(s.IOPS, s.BandwidthBytes), ", ")
}

func setPlacement(q *client.SetRequest, key, value string) (err error) {
	switch {
	case key == "heal_after":
		q.HealAfterSeconds, err = parseHealAfter(value)
	case key == "tags" && value == "off":
		q.Tags = &[]string{}
	case key == "tags":
		q.Tags = new(strings.Split(value, ","))
		err = placement.CheckTags(*q.Tags)
	case value == "off":
		q.Apart = new("")
	default:
		q.Apart, err = &value, placement.CheckWord(key, value)
	}
	return err
}

func parseHealAfter(text string) (seconds *int64, err error) {
	if text == "off" {
		return new(int64), nil
	}
	d, err := config.ParseDays(text)
	if err != nil || d == 0 || d > roster.HealAfterMax {
		return nil, fmt.Errorf("heal_after %q: want a time from 1s to 365d, such as 30m, or off", text)
	}
	return new(int64(d.Seconds())), nil
}

// placementText formats a volume's placement options. p may be nil.
func placementText(p *client.Placement) string {
	p = cmp.Or(p, &client.Placement{})
	text := "heal_after " + config.PeriodOf(p.HealAfterSeconds).String()
	if len(p.Tags) > 0 {
		text += ", tags " + strings.Join(p.Tags, ",")
	}
	if p.Apart != "" {
		text += ", apart " + p.Apart
	}
	return text
}
