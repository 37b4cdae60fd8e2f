package operation

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics sends the samples of one scrape, with its labels.
type Metrics struct {
	Samples        chan<- prometheus.Metric
	descs          map[string]*prometheus.Desc // the metrics' descriptors, by name
	labels, values []string
}

// NewMetrics begins a scrape.
func NewMetrics(samples chan<- prometheus.Metric) Metrics {
	return Metrics{Samples: samples, descs: map[string]*prometheus.Desc{}}
}

// With returns e with one more label.
func (e Metrics) With(label, value string) Metrics {
	e.labels, e.values = append(slices.Clip(e.labels), label), append(slices.Clip(e.values), value)
	return e
}

// Gauge sends a sample of the gauge blockrepl_NAME.
func (e Metrics) Gauge(name string, value float64, help string) {
	e.send(prometheus.GaugeValue, name, value, help)
}

// Counter sends a sample of the counter blockrepl_NAME.
func (e Metrics) Counter(name string, value float64, help string) {
	e.send(prometheus.CounterValue, name, value, help)
}

func (e Metrics) send(kind prometheus.ValueType, name string, value float64, help string) {
	if e.descs[name] == nil {
		e.descs[name] = prometheus.NewDesc("blockrepl_"+name, help, e.labels, nil)
	}
	e.Samples <- prometheus.MustNewConstMetric(e.descs[name], kind, value, e.values...)
}

// OneIf returns the value of a gauge that is a flag.
func OneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Timestamp returns t as Unix time, or 0 for the zero time.
func Timestamp(t time.Time) float64 { return float64(max(0, t.Unix())) }
