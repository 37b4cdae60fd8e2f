package admin

import (
	"fmt"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/prometheus/client_golang/prometheus"
)

// Comes from: set, volume create and the status. Does: validates the limits of a volume's clients, and reports
// their effect. Goes to: roster.Settings, which package throttle reads.

var (
	descLimitIOPS  = metric("volume_limit_iops", "Requests per second that all clients may make together; 0: no limit.", "volume")
	descLimitBytes = metric("volume_limit_bandwidth_bytes", "Bytes per second that they may read and write; 0: no limit.", "volume")
	descLimited    = metric("volume_limited", "1 while requests wait for a limit; the master knows of all servers.", "volume")
	descLimitWaits = metric("volume_limit_waits_total", "Requests of clients here that have waited for a limit.", "volume")
	descLimitTime  = metric("volume_limit_wait_seconds_total", "Their time of waiting.", "volume")
)

// withLimits adds the limits that are not nil to changes. 0 removes one.
func withLimits(changes roster.Settings, iops, bandwidthBytes *int64) (roster.Settings, error) {
	for _, l := range []struct {
		key   string
		value *int64
		parse func(string) (int64, error)
	}{{roster.KeyIOPS, iops, units.ParseIOPS}, {roster.KeyBandwidth, bandwidthBytes, units.ParseBandwidth}} {
		if l.value == nil {
			continue
		}
		text := ""
		if *l.value != 0 {
			text = strconv.FormatInt(*l.value, 10)
			if _, err := l.parse(text); err != nil {
				return "", fmt.Errorf("%w: %w", server.ErrBadRequest, err)
			}
		}
		changes = changes.With(l.key, text)
	}
	return changes, nil
}

// limited exports a volume's limits and their effect.
func limited(v *client.VolumeStatus, gauge func(*prometheus.Desc, float64, ...string), ch chan<- prometheus.Metric) {
	var l client.LimitStatus
	if v.Limits != nil {
		l = *v.Limits
	}
	ch <- prometheus.MustNewConstMetric(descLimitWaits, prometheus.CounterValue, float64(l.Waits), v.Name)
	ch <- prometheus.MustNewConstMetric(descLimitTime, prometheus.CounterValue, l.WaitSeconds, v.Name)
	gauge(descLimitIOPS, float64(l.IOPS), v.Name)
	gauge(descLimitBytes, float64(l.BandwidthBytes), v.Name)
	gauge(descLimited, truth(l.Limited), v.Name)
}
