package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Comes from: the full metrics, some 250 series a volume. Does: keeps at most 30 of them, and adds up the histograms
// and events of all volumes. Goes to: GET /metrics?brief, on which the alerts and the dashboard work.

// briefSeries lists the per-volume metrics of the brief form, each with a function that chooses which of a volume's
// series to keep. A volume's other metrics are left out.
var briefSeries = map[string]func([]*dto.Metric) []*dto.Metric{
	"blockrepl_volume_state":                    largest,
	"blockrepl_volume_info":                     largest,
	"blockrepl_volume_master":                   largest,
	"blockrepl_volume_size_bytes":               largest,
	"blockrepl_volume_used_bytes":               largest,
	"blockrepl_volume_number":                   chiefNumbers,
	"blockrepl_volume_in_sync_servers":          largest,
	"blockrepl_volume_member_servers":           largest,
	"blockrepl_volume_journal_bytes":            largest,
	"blockrepl_volume_clients":                  largest,
	"blockrepl_volume_read_bytes_total":         largest,
	"blockrepl_volume_written_bytes_total":      largest,
	"blockrepl_volume_repaired_blocks_total":    largest,
	"blockrepl_volume_resync_done_bytes":        largest,
	"blockrepl_peer_lag_records":                largest,
	"blockrepl_peer_lag_bytes":                  largest,
	"blockrepl_peer_lag_seconds":                largest,
	"blockrepl_archive_lag_seconds":             largest,
	"blockrepl_archive_baseless_seconds":        largest,
	"blockrepl_archive_description_lag_seconds": largest,
	"blockrepl_standby_lag_seconds":             largest,
	"blockrepl_standby_silent_seconds":          largest,
	"blockrepl_share_served":                    largest,
	"blockrepl_share_gateways":                  largest,
	"blockrepl_archive_lock_problem":            nonzero,
	"blockrepl_proof_overdue":                   nonzero,
	"blockrepl_proof_differs":                   nonzero,
	"blockrepl_proof_differences":               nonzero,
	"blockrepl_standby_late":                    nonzero,
	"blockrepl_volume_superseded":               nonzero,
	"blockrepl_volume_lost_bytes":               nonzero,
	"blockrepl_volume_verify_different_bytes":   nonzero,
	"blockrepl_volume_rotting":                  nonzero,
	"blockrepl_volume_bookmarks_lost":           nonzero,
}

// largest selects the series with the largest value. Most metrics have only one.
func largest(list []*dto.Metric) []*dto.Metric {
	return []*dto.Metric{slices.MaxFunc(list, func(a, b *dto.Metric) int { return cmp.Compare(a.Gauge.GetValue(), b.Gauge.GetValue()) })}
}

func nonzero(list []*dto.Metric) []*dto.Metric {
	return slices.DeleteFunc(list, func(m *dto.Metric) bool { return m.Gauge.GetValue() == 0 })
}

func chiefNumbers(list []*dto.Metric) []*dto.Metric {
	return slices.DeleteFunc(list, func(m *dto.Metric) bool { return labelOf(m, "what") == "durable" || labelOf(m, "what") == "first_kept" })
}

func labelOf(m *dto.Metric, name string) string {
	for _, l := range m.Label {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// brief is a prometheus.Gatherer that reduces the full metrics to few series for each volume, and adds up histograms
// and events over all volumes.
//
// A plain sum would fall when a volume leaves, and Prometheus would read that as a restart and a burst. So each total
// grows by what its parts have gained since the last scrape.
type brief struct {
	full  prometheus.Gatherer
	uuids func() map[string]string // returns each volume's uuid by its name; only the uuid survives a rename

	mu     sync.Mutex // held for a whole scrape, so that no older values follow newer ones
	totals map[total]counts
	parts  map[part]counts // each volume's values at the last scrape
}

// total is a series without the label "volume", and part is one volume's share of it.
type (
	total struct{ name, labels string }
	part  struct {
		total
		uuid string
	}
)

func newBrief(full prometheus.Gatherer, uuids func() map[string]string) *brief {
	return &brief{full: full, uuids: uuids, totals: map[total]counts{}, parts: map[part]counts{}}
}

// Gather implements prometheus.Gatherer.
func (b *brief) Gather() ([]*dto.MetricFamily, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	families, err := b.full.Gather()
	if err != nil {
		return nil, err
	}
	uuids := b.uuids()
	for _, f := range families {
		switch {
		case labelOf(f.Metric[0], "volume") == "":
		case f.GetType() == dto.MetricType_HISTOGRAM || f.GetName() == "blockrepl_volume_events_total":
			f.Metric = b.addUp(f, uuids)
		default:
			f.Metric = selectSeries(f)
		}
	}
	present := map[string]bool{}
	for _, uuid := range uuids {
		present[uuid] = true
	}
	maps.DeleteFunc(b.parts, func(p part, _ counts) bool { return !present[p.uuid] })
	return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return len(f.Metric) == 0 }), nil
}

func selectSeries(f *dto.MetricFamily) (kept []*dto.Metric) {
	choose := briefSeries[f.GetName()]
	if choose == nil {
		return nil
	}
	var volumes []string
	series := map[string][]*dto.Metric{}
	for _, m := range f.Metric {
		volume := labelOf(m, "volume")
		if series[volume] == nil {
			volumes = append(volumes, volume)
		}
		series[volume] = append(series[volume], m)
	}
	for _, volume := range volumes {
		kept = append(kept, choose(series[volume])...)
	}
	return kept
}

// addUp returns the series of a metric, summed over all volumes and without the label "volume".
func (b *brief) addUp(f *dto.MetricFamily, uuids map[string]string) (list []*dto.Metric) {
	shown := map[total]*dto.Metric{}
	for _, m := range f.Metric {
		uuid, ok := uuids[labelOf(m, "volume")]
		if !ok { // the volume was just removed or renamed
			continue
		}
		labels := slices.DeleteFunc(slices.Clone(m.Label), func(l *dto.LabelPair) bool { return l.GetName() == "volume" })
		p := part{total{f.GetName(), fmt.Sprint(labels)}, uuid}
		now := countsOf(m)
		b.totals[p.total] = b.totals[p.total].plusGain(b.parts[p], now)
		b.parts[p] = now
		if shown[p.total] == nil {
			m.Label = labels
			shown[p.total] = m
			list = append(list, m)
		}
	}
	for t, m := range shown {
		b.totals[t].store(m)
	}
	return list
}

// counts is a counter's value, or a histogram's sum, count and buckets.
type counts []float64

func countsOf(m *dto.Metric) counts {
	h := m.Histogram
	if h == nil {
		return counts{m.Counter.GetValue()}
	}
	c := counts{h.GetSampleSum(), float64(h.GetSampleCount())}
	for _, bucket := range h.Bucket {
		c = append(c, float64(bucket.GetCumulativeCount()))
	}
	return c
}

// store writes the values in c into the counter or histogram m.
func (c counts) store(m *dto.Metric) {
	if m.Histogram == nil {
		m.Counter = &dto.Counter{Value: new(c[0])}
		return
	}
	h := &dto.Histogram{SampleSum: new(c[0]), SampleCount: new(uint64(c[1]))}
	for i, bucket := range m.Histogram.Bucket {
		h.Bucket = append(h.Bucket, &dto.Bucket{UpperBound: bucket.UpperBound, CumulativeCount: new(uint64(c[2+i]))})
	}
	m.Histogram = h
}

// plusGain returns c plus the increase of a series from before to now. before may be nil. If the series fell, it has
// restarted from zero, and all of now is added.
func (c counts) plusGain(before, now counts) counts {
	sum := slices.Clone(now)
	for i := range c {
		sum[i] += c[i]
	}
	for i := range before {
		if now[i] < before[i] {
			return sum
		}
	}
	for i := range before {
		sum[i] = c[i] + (now[i] - before[i])
	}
	return sum
}
