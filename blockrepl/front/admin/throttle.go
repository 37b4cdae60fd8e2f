package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/prometheus/client_golang/prometheus"
)

// Comes from: the status and the metrics. Does: reports the limits of a volume's clients, and their effect.

var (
	descLimitIOPS  = metric("volume_limit_iops", "Requests per second that all clients may make together; 0: no limit.", "volume")
	descLimitBytes = metric("volume_limit_bandwidth_bytes", "Bytes per second that they may read and write; 0: no limit.", "volume")
	descLimited    = metric("volume_limited", "1 while requests wait for a limit; the master knows of all servers.", "volume")
	descLimitWaits = metric("volume_limit_waits_total", "Requests of clients here that have waited for a limit.", "volume")
	descLimitTime  = metric("volume_limit_wait_seconds_total", "Their time of waiting.", "volume")
)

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
