package server_test

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/prometheus/client_golang/prometheus"
)

// timings collects a volume's histograms.
type timings struct{ v *volume.Volume }

func (timings) Describe(chan<- *prometheus.Desc)      {}
func (c timings) Collect(ch chan<- prometheus.Metric) { c.v.CollectTimings(ch) }

// timedWrites returns the number of measured writes, and their total time in seconds.
func timedWrites(t *testing.T, v *volume.Volume) (uint64, float64) {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(timings{v})
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.Metric {
			if f.GetName() == "blockrepl_volume_request_seconds" && m.Label[0].GetValue() == "write" {
				return m.Histogram.GetSampleCount(), m.Histogram.GetSampleSum()
			}
		}
	}
	return 0, 0
}

// The loop and the connections skip some readings of the clocks. A write must not get the time of one
// that was answered before it came.
func TestWritesCarryTheirOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		for i := range 2 { // the slave forwards its writes
			conn := c.Connect(i, "client")
			for range 3 {
				time.Sleep(7 * time.Millisecond) // in the bubble; less than a tick
				sent := time.Now()
				conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
				last := c.Vol(0).State().Committed
				recs, err := c.Vol(0).Records(last, last, 1, 0)
				if err != nil {
					t.Fatal(err)
				}
				if at := time.Unix(0, recs[0].Time); at.Before(sent) || at.After(time.Now()) {
					t.Errorf("server %d: a write sent at %v has the time %v", i, sent, at)
				}
			}
			if n, sum := timedWrites(t, c.Vol(i)); n != 3 || sum >= 0.007 {
				t.Errorf("server %d: %d writes took %v s, which includes the pauses between them", i, n, sum)
			}
		}
	})
}

func TestMetricsTimeEachStage(t *testing.T) {
	c := newCluster(t, 3, servertest.Patient)
	c.Start(0, 1, 2)
	cl := c.Connect(0, "db1")
	for n := range 10 {
		cl.Write(int64(n*4096), make([]byte, 4096))
		cl.Write(int64(n*4096), []byte(strings.Repeat("x", 4096)))
	}
	cl.Read(0, 4096)
	c.AwaitHealthy(0, 1, 2)
	metrics := c.Page(0, "/metrics")
	value := func(name string) float64 {
		m := regexp.MustCompile(`(?m)^blockrepl_` + regexp.QuoteMeta(name) + ` (\S+)$`).FindStringSubmatch(metrics)
		if m == nil {
			t.Errorf("metrics lack %s", name)
			return 0
		}
		v, err := strconv.ParseFloat(m[1], 64)
		if err != nil {
			t.Error(err)
		}
		return v
	}
	for name, least := range map[string]float64{
		`volume_request_seconds_count{cluster="lab",kind="write",volume="vol0"}`: 20,
		`volume_request_seconds_count{cluster="lab",kind="read",volume="vol0"}`:  1,
		`volume_commit_seconds_count{cluster="lab",volume="vol0"}`:               20,
		`server_ack_seconds_count{cluster="lab",server="a",volume="vol0"}`:       20,
		`server_ack_seconds_count{cluster="lab",server="b",volume="vol0"}`:       20,
		`server_ack_seconds_count{cluster="lab",server="c",volume="vol0"}`:       20,
		`volume_fsync_seconds_count{cluster="lab",of="journal",volume="vol0"}`:   1,
		`volume_apply_seconds_count{cluster="lab",volume="vol0"}`:                1,
		`volume_written_bytes_total{cluster="lab",volume="vol0"}`:                20 * 4096,
		`volume_read_bytes_total{cluster="lab",volume="vol0"}`:                   4096,
		`peer_lag_seconds{cluster="lab",peer="b",volume="vol0"}`:                 0,
	} {
		if got := value(name); got < least {
			t.Errorf("%s is %v, want at least %v", name, got, least)
		}
	}
	for _, le := range []string{"1.6e-05", "0.001024", "16.777216"} { // dashboards depend on the bounds
		value(`volume_commit_seconds_bucket{cluster="lab",volume="vol0",le="` + le + `"}`)
	}
	if strings.Contains(metrics, `kind="trim"`) {
		t.Error("metrics have a histogram of trims, although there were none")
	}
	// Each write is as slow as the slowest server.
	if commit, ack := value(`volume_commit_seconds_sum{cluster="lab",volume="vol0"}`), value(`server_ack_seconds_sum{cluster="lab",server="a",volume="vol0"}`); commit < ack/2 || commit <= 0 {
		t.Errorf("commits took %v s, this server's acknowledgements %v s", commit, ack)
	}
}

// A witness holds no records and a slave knows nothing of the others: an alarm on what they
// lack would never end.
func TestOnlyTheMasterReportsTheLagOfCopies(t *testing.T) {
	c := newCluster(t, 3, servertest.Patient)
	c.Volume.Servers, c.Volume.Witnesses = c.Volume.Servers[:2], []record.ServerID{record.MustServerID("c")}
	c.Start(0, 1, 2)
	cl := c.Connect(0, "db1")
	for n := range 5 {
		cl.Write(int64(n*4096), make([]byte, 4096))
	}
	c.AwaitHealthy(0, 1)
	for i, want := range []string{"b", "", ""} {
		metrics := c.Page(i, "/metrics")
		for _, name := range []string{"records", "bytes", "seconds"} {
			var peers string
			for _, m := range regexp.MustCompile(`blockrepl_peer_lag_`+name+`\{.*peer="(.)"`).FindAllStringSubmatch(metrics, -1) {
				peers += m[1]
			}
			if peers != want {
				t.Errorf("server %d reports the lag in %s of %q, want %q", i, name, peers, want)
			}
		}
	}
	if p := c.Status(0).Peers[1]; p.Role != client.RoleWitness || p.LagRecords != 0 || p.LagSeconds != 0 {
		t.Errorf("the witness lacks %+v", p)
	}
}
