package admin

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

func (d *API) metrics() http.Handler {
	reg := prometheus.NewRegistry()
	// Label every metric with the cluster, because one Prometheus may watch several clusters whose volumes have the
	// same names.
	prometheus.WrapRegistererWith(prometheus.Labels{"cluster": d.server.Cluster()}, reg).MustRegister(metrics{d},
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	short := newBrief(reg, d.volumeUUIDs)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var gatherer prometheus.Gatherer = reg
		if r.URL.Query().Has("brief") {
			gatherer = short
		}
		promhttp.HandlerFor(d.viewOf(r.Context()).metrics(gatherer, d.volumeUUIDs), promhttp.HandlerOpts{}).ServeHTTP(w, r)
	})
}

func (d *API) volumeUUIDs() map[string]string {
	uuids := map[string]string{}
	for _, v := range d.server.Volumes() {
		uuids[v.Name()] = v.UUID().String()
	}
	return uuids
}

// metrics is a collector that derives its values from one Status per scrape.
type metrics struct{ *API }

// Describe implements prometheus.Collector. It sends nothing, which makes the collector unchecked:
// the descriptors of the histograms come and go with the volumes.
func (metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m metrics) Collect(ch chan<- prometheus.Metric) {
	e := exporter{operation.NewMetrics(ch)}
	st := m.Status(context.Background())
	m.exportVolumes(e, &st)
	m.exportServer(e, &st)
	m.exportCordons(e)
	m.exportCapacity(context.Background(), e)
	for _, p := range m.host.Plugs {
		if p.Metrics != nil {
			p.Metrics(e.Metrics, &st)
		}
	}
}

// exporter exports the parts of a status.
type exporter struct{ operation.Metrics }

func (e exporter) with(label, value string) exporter { return exporter{e.With(label, value)} }

func (d *API) exportServer(e exporter, st *client.Status) {
	use := d.server.Usage()
	journalFree, journalBytes := d.server.Storage().JournalSpace()
	var named int64
	var atRisk bool
	for _, o := range d.server.Storage().SnapshotSpace() {
		named += o.Named
		atRisk = atRisk || o.AtRisk()
	}
	e.Gauge("lost_volumes", float64(len(membership.Lost(d.server.Directory().Metadata())[d.server.ID()])), "Volumes that this server held before it came back empty, and still lacks.")
	e.Gauge("bookmarks_bytes", float64(named), "Bytes of overwritten data that are kept for the named snapshots of all volumes.")
	e.Gauge("bookmarks_at_risk", operation.OneIf(atRisk), "1 if a disk has little space left for its named snapshots.")
	e.Gauge("ring_bytes", float64(use.RingBytes), "Memory that holds recent records.")
	e.Gauge("journal_free_bytes", float64(journalFree), "Bytes that the fullest journal can still reserve for new records.")
	e.Gauge("journal_disk_bytes", float64(journalBytes), "Bytes that all journals take on disk.")
	for id, n := range use.LinkFlaps {
		e.with("peer", id.String()).Counter("peer_link_flaps_total", float64(n), "Links to the peer that broke soon after they were up.")
	}
	for _, door := range []string{"nbd", "peers"} {
		if end := client.FirstEnd(st.Certificates, door); !end.IsZero() {
			e.with("door", door).Gauge("certificate_left_days", time.Until(end).Hours()/24, "Days until the first certificate of this server expires; the label door is nbd or peers.")
		}
	}
}

func (d *API) exportVolumes(e exporter, st *client.Status) {
	unreachable := d.OutOfReach()
	for i := range st.Volumes {
		v := &st.Volumes[i]
		// Report the name as unreachable, because the local volume merely shares it with the unreachable volume, as a
		// configured volume that awaits creation does.
		if unreachable[v.Name] {
			v.State = client.StateUnreachable
			delete(unreachable, v.Name)
		}
		e := e.with("volume", v.Name)
		e.volume(v)
		e.snapshots(v)
		e.peers(v, st.Server)
		e.limits(cmp.Or(v.Limits, &client.LimitStatus{}))
	}
	for name := range unreachable {
		e.with("volume", name).state(client.StateUnreachable, true)
	}
	for _, v := range d.server.Volumes() {
		v.CollectTimings(e.Samples)
		read, written, resynced := v.Traffic()
		e.with("volume", v.Name()).traffic(read, written, resynced, v.Reflinked())
	}
}

func (e exporter) traffic(read, written, resynced, reflinked uint64) {
	e.Counter("volume_read_bytes_total", float64(read), "Bytes that clients here have read.")
	e.Counter("volume_written_bytes_total", float64(written), "Bytes that clients here have written.")
	e.Counter("volume_resync_sent_bytes_total", float64(resynced), "Bytes of this server's image that were sent to servers in resync.")
	e.Counter("volume_cloned_bytes_total", float64(reflinked), "Bytes that the image took from the journal by sharing blocks (reflink), without writing them again.")
}

func (e exporter) state(s client.VolumeState, is bool) {
	e.with("state", string(s)).Gauge("volume_state", operation.OneIf(is), "1 for the state that the volume is in on this server.")
}

func (e exporter) volume(v *client.VolumeStatus) {
	for _, s := range client.VolumeStates {
		e.state(s, v.State == s)
	}
	e.with("label", v.Label).Gauge("volume_info", 1, "1, with the volume's label, which may be empty.")
	e.Gauge("volume_master", operation.OneIf(v.Role == "master"), "1 where this server is the volume's master.")
	e.Gauge("volume_size_bytes", float64(v.SizeBytes), "The volume's size.")
	if v.Disk != nil && v.State != client.StateFailed {
		e.Gauge("volume_used_bytes", float64(v.Disk.UsedBytes), "The disk space of this server's copy, without its snapshots and its journal. A volume with the option image has none.")
	}
	for what, n := range map[string]uint64{"last": v.Last, "durable": v.Durable, "committed": v.Committed,
		"applied": v.Applied, "checkpoint": v.Checkpoint, "first_kept": v.FirstKept} {
		e.with("what", what).Gauge("volume_number", float64(n), "Record numbers of the volume on this server, by the label what: last, durable, committed, applied, checkpoint, first_kept.")
	}
	e.Gauge("volume_in_sync_servers", float64(len(v.InSync)), "Servers whose acknowledgement a write waits for.")
	e.Gauge("volume_member_servers", float64(len(v.Members)), "Servers that hold the volume.")
	e.Gauge("volume_journal_bytes", float64(v.JournalBytes), "Bytes of kept records.")
	e.Gauge("volume_clients", float64(len(v.Clients)), "Connected clients.")
	var reads, writes uint64
	for _, c := range v.Clients {
		reads += c.Reads
		writes += c.Writes
	}
	for kind, n := range map[string]uint64{"read": reads, "write": writes} {
		e.with("kind", kind).Gauge("volume_client_requests", float64(n), "Requests of the clients that are connected now.")
	}
	for kind, n := range v.Counters {
		e.with("kind", kind).Counter("volume_events_total", float64(n), "Count of the volume's events on this server, by kind.")
	}
	if v.Resync != nil {
		e.Gauge("volume_resync_done_bytes", float64(v.Resync.DoneBytes), "Bytes of the image compared by the resync that runs.")
	}
	e.Gauge("volume_verify_different_bytes", float64(cmp.Or(v.Verify, &client.VerifyFinding{}).DifferentBytes), "Bytes that differ from another copy, and that no scrub could repair.")
	if s := v.Scrub; s != nil {
		e.Gauge("volume_scrubbed_timestamp_seconds", operation.Timestamp(s.Checked), "When the last scrub of this copy ended; 0: never.")
		e.Gauge("volume_lost_bytes", float64(s.LostBytes), "Damaged bytes that no copy in sync has.")
		e.Gauge("volume_rotting", operation.OneIf(s.Rotting), "1 while this copy's disk keeps damaging blocks.")
		e.Counter("volume_repaired_blocks_total", float64(s.RepairedBlocks), "Blocks of this copy that were damaged, and fetched from another.")
	}
}

func (e exporter) snapshots(v *client.VolumeStatus) {
	reach := map[string]float64{"wanted": 0}
	if h := v.History; h != nil {
		reach = map[string]float64{"wanted": float64(h.WantedSeconds), "bookmarks": age(h.Since), "any": age(h.ExactSince)}
	}
	for to, seconds := range reach {
		e.with("to", to).Gauge("volume_history_seconds", seconds, "How far back the volume can be rolled, by the label to: wanted (as configured), bookmarks (to an automatic snapshot), any (to any moment).")
	}
	lacked := cmp.Or(v.Snapshots, &client.SnapshotStatus{})
	e.Gauge("volume_bookmarks_missing", float64(lacked.Missing), "Named snapshots whose content is missing or damaged on this server.")
	e.Gauge("volume_bookmarks_lost", float64(len(lacked.Lost)), "Named snapshots whose content no copy has.")
}

// age returns the seconds since t, or 0 for the zero time.
func age(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return max(0, time.Since(t).Seconds())
}

func (e exporter) peers(v *client.VolumeStatus, self string) {
	e.with("server", self).waits(v.Waits)
	for _, p := range v.Peers {
		e.with("server", p.Server).waits(p.Waits)
		e := e.with("peer", p.Server)
		e.with("state", p.State).Gauge("peer_live", operation.OneIf(p.State == "live"), "1 where the peer is live, as this server sees it.")
		if v.Role != "master" || p.Role == client.RoleWitness { // only the master knows the lag, and a witness gets no records
			continue
		}
		e.Gauge("peer_lag_records", float64(p.LagRecords), "Records that the peer lacks; only the master reports it.")
		e.Gauge("peer_lag_bytes", float64(p.LagBytes), "Bytes of the records that the peer lacks; only the master reports it.")
		e.Gauge("peer_lag_seconds", p.LagSeconds, "Age of the oldest record that the peer lacks; only the master reports it.")
	}
}

// waits exports how long writes waited for a server, as measured by the master. w may be nil.
func (e exporter) waits(w *client.WaitStatus) {
	if w == nil {
		return
	}
	for quantile, milli := range map[string]float64{"0.5": w.MedianMilli, "0.99": w.P99Milli} {
		e.with("quantile", quantile).Gauge("server_wait_seconds", milli/1000, "How long writes waited for the server's journal in the last minute; only the master reports it.")
	}
	e.Gauge("server_wait_mean_seconds", w.MeanMilli/1000, "How long writes waited for the server's journal in the last minute, on average; only the master reports it.")
}

// limits exports the limits of a volume's clients, and their effect.
func (e exporter) limits(l *client.LimitStatus) {
	e.Gauge("volume_limit_iops", float64(l.IOPS), "Requests per second that all clients may make together; 0: no limit.")
	e.Gauge("volume_limit_bandwidth_bytes", float64(l.BandwidthBytes), "Bytes per second that all clients together may read and write; 0: no limit.")
	e.Gauge("volume_limited", operation.OneIf(l.Limited), "1 while requests wait for a limit; the master reports this for all servers.")
	e.Counter("volume_limit_waits_total", float64(l.Waits), "Requests of clients here that have waited for a limit.")
	e.Counter("volume_limit_wait_seconds_total", l.WaitSeconds, "How long requests of clients here have waited for a limit.")
}
