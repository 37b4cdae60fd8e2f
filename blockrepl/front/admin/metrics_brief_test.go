package admin

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/timing"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// scrape is a collector of whatever its function exports.
type scrape func(exporter)

func (scrape) Describe(chan<- *prometheus.Desc) {}

func (s scrape) Collect(ch chan<- prometheus.Metric) {
	s(exporter{operation.NewMetrics(ch)})
}

func registryOf(s scrape) *prometheus.Registry {
	reg := prometheus.NewRegistry()
	reg.MustRegister(s)
	return reg
}

func gather(t *testing.T, g prometheus.Gatherer) map[string][]*dto.Metric {
	t.Helper()
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series := map[string][]*dto.Metric{}
	for _, f := range families {
		series[f.GetName()] = f.Metric
	}
	return series
}

// The volume has every trouble at once.
func TestBriefMetricsServeTheAlertsAndTheDashboard(t *testing.T) {
	full := registryOf(func(e exporter) {
		v := &client.VolumeStatus{Name: "v", State: client.StateDegraded, Role: "master", Counters: map[string]uint64{"a": 1, "b": 2},
			Resync: &client.ResyncStatus{}, Verify: &client.VerifyFinding{DifferentBytes: 1}, Scrub: &client.ScrubStatus{LostBytes: 1, Rotting: true},
			Snapshots: &client.SnapshotStatus{Missing: 1, Lost: []string{"monday"}},
			Peers:     []client.PeerStatus{{Server: "b"}, {Server: "c", LagRecords: 7}, {Server: "d", LagRecords: 3}, {Server: "e"}}}
		e = e.with("volume", v.Name)
		e.volume(v)
		e.snapshots(v)
		e.peers(v, "a")
		v.Archive = &client.ArchiveStatus{Description: &client.DescriptionStatus{}}
		v.Standby = &client.StandbyStatus{Measured: true, Late: true}
		backup.ExportVolume(e.Metrics, v)
		e.limits(&client.LimitStatus{})
		e.traffic(1, 1, 1, 1)
	})
	brief := gather(t, newBrief(full, func() map[string]string { return map[string]string{"v": "1"} }))
	n := 0
	for _, list := range brief {
		for _, m := range list {
			if labelOf(m, "volume") == "v" {
				n++
			}
		}
	}
	if n > 30 {
		t.Errorf("the volume has %d series", n)
	}
	if state, peer := labelOf(brief["blockrepl_volume_state"][0], "state"), labelOf(brief["blockrepl_peer_lag_records"][0], "peer"); state != "degraded" || peer != "c" {
		t.Errorf("state %s, peer %s; want degraded, c", state, peer)
	}
	all, checked := gather(t, full), 0
	for _, file := range []string{"alerts.yaml", "blockrepl.json"} {
		text, err := os.ReadFile("../../../deploy/grafana/" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range regexp.MustCompile(`blockrepl_[a-z_]+`).FindAllString(string(text), -1) {
			checked += len(all[name])
			if all[name] != nil && brief[name] == nil && briefSeries[name] == nil { // the latter may be left out while zero
				t.Errorf("%s uses %s, which the brief form lacks", file, name)
			}
		}
		for _, what := range regexp.MustCompile(`what=\\?"([a-z_]+)`).FindAllStringSubmatch(string(text), -1) {
			found := false
			for _, m := range brief["blockrepl_volume_number"] {
				found = found || labelOf(m, "what") == what[1]
			}
			if !found {
				t.Errorf("%s uses the number %s, which the brief form lacks", file, what[1])
			}
		}
	}
	if checked < 30 {
		t.Errorf("only %d series were checked", checked)
	}
}

func TestBriefTotalsCountEachRequestOnce(t *testing.T) {
	volumes := map[string]*timing.Times{"v": timing.New(), "w": timing.New()}
	uuids := map[string]string{"v": "1", "w": "2"}
	b := newBrief(registryOf(func(e exporter) {
		for name, times := range volumes {
			times.Collect(name, e.Samples)
		}
	}), func() map[string]string { return uuids })
	write := func(names string) {
		for name := range strings.FieldsSeq(names) {
			volumes[name].Answered(timing.Write, 1, time.Second)
		}
	}
	expect := func(when string, want uint64) {
		t.Helper()
		list := gather(t, b)["blockrepl_volume_request_seconds"]
		if len(list) != 1 || labelOf(list[0], "volume") != "" {
			t.Fatalf("%s: %v", when, list)
		}
		h := list[0].Histogram
		if h.GetSampleCount() != want || h.GetSampleSum() != float64(want) || h.Bucket[0].GetCumulativeCount() != 0 || h.Bucket[len(h.Bucket)-1].GetCumulativeCount() != want {
			t.Errorf("%s: want %d writes of a second in %v", when, want, h)
		}
	}
	write("v v v w w")
	expect("at first", 5)
	expect("without a change", 5)

	delete(volumes, "w")
	delete(uuids, "w")
	write("v")
	expect("after a removal", 6)
	if len(b.parts) != 1 {
		t.Errorf("%d parts are remembered for one volume", len(b.parts))
	}

	volumes, uuids = map[string]*timing.Times{"x": volumes["v"]}, map[string]string{"x": "1"}
	expect("after a rename", 6)

	volumes["x"] = timing.New()
	write("x")
	expect("after the volume was opened again", 7)
}
