package admin

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
)

// Comes from: this server's disks, and a poll of the cluster. Does: gives their figures metric names. Goes to: the
// metrics.

// capacityExporters is the number of servers that export the cluster's figures. Such a server polls all other servers
// for each scrape, which a large cluster cannot afford on every server.
const capacityExporters = 3

// space exports the figures in s as metrics whose names begin with prefix. The parameter of names the disks in the help
// texts.
func (e exporter) space(prefix, of string, s client.DiskSpace) {
	e.Gauge(prefix+"_size_bytes", float64(s.SizeBytes), "The size of "+of+".")
	e.Gauge(prefix+"_free_bytes", float64(s.FreeBytes), "The free space of "+of+".")
	e.Gauge(prefix+"_promised_bytes", float64(s.PromisedBytes), "The full sizes of the copies on "+of+".")
	for by, bytes := range map[string]int64{"images": s.ImageBytes, "bookmarks": s.SnapshotBytes, "journals": s.JournalBytes,
		"removed": s.RemovedBytes, "other": s.OtherBytes} {
		e.with("by", by).Gauge(prefix+"_used_bytes", float64(bytes), "The space of "+of+" that is used by: images, snapshots, journals, removed, other.")
	}
}

// exportCapacity exports the figures of this server's disks. If this server is one of the capacityExporters, it exports
// the cluster's figures too.
func (d *API) exportCapacity(ctx context.Context, e exporter) {
	disks, _ := d.server.Storage().DiskUsage(ctx)
	for _, disk := range disks {
		e := e.with("disk", disk.Name)
		e.with("state", string(disk.State)).Gauge("disk_state", 1, "1 for the state that the disk is in: ok, draining, closed, failed, journal.")
		if disk.State == client.DiskFailed {
			continue
		}
		e.space("disk", "the disk", disk.DiskSpace)
		e.Gauge("disk_overcommit", disk.Overcommit, "The overcommit limit: the full sizes of the disk's copies may add up to this multiple of its size; 0: no limit.")
		e.Gauge("disk_growth_bytes", float64(disk.GrowthBytes), "The change of the disk's used space in the last day.")
		e.Gauge("disk_snapshot_free_bytes", float64(disk.SnapshotFreeBytes), "How much more the disk can take before new snapshots are refused; 0 if it keeps no snapshots.")
		e.Gauge("disk_largest_volume_bytes", float64(disk.LargestBytes), "The largest new volume of which the disk would take a copy.")
	}
	if len(disks) == 0 || !d.exportsCluster() {
		return
	}
	st, complete := d.PollForMetrics(ctx)
	if !complete {
		return
	}
	e.findings(concern.Of(&st))
	c := st.Capacity
	e.space("cluster", "the cluster's disks", c.DiskSpace)
	e.Gauge("cluster_largest_volume_bytes", float64(c.LargestBytes), "The largest volume that can be created.")
	e.Gauge("cluster_uncounted", float64(len(c.Uncounted)), "Servers and disks that the cluster's figures omit.")
	if c.Loss != nil {
		e.Gauge("cluster_largest_server_fits", operation.OneIf(c.Loss.Fits), "0 if the other servers lack the space for the copies of the server with the most data.")
	}
	for _, t := range c.Tags {
		e := e.with("tag", t.Tag)
		e.space("tag", "the disks with the tag", t.DiskSpace)
		e.Gauge("tag_largest_volume_bytes", float64(t.LargestBytes), "The largest volume that can be created with the tag.")
	}
}

// exportsCluster reports whether this server exports the cluster's figures. The capacityExporters running servers with
// the lowest ids do, not counting doors (proxies).
func (d *API) exportsCluster() bool {
	before := d.server.Directory().View().Where(func(s directory.Seen) bool { return s.Linked() && !s.Door && s.ID.Compare(d.server.ID()) < 0 })
	return len(before) < capacityExporters
}

// findings exports a series for each kind of finding and each subject that has one.
func (e exporter) findings(list []client.Finding) {
	type series struct{ kind, severity, subject, name string }
	counts := map[series]float64{}
	for _, f := range list {
		for _, name := range f.Subject.Names {
			counts[series{string(f.Kind), string(f.Severity), string(f.Subject.Type), name}]++
		}
	}
	for s, n := range counts {
		// The label is not called severity, because alert rules set that one to route their alerts.
		e.with("kind", s.kind).with("level", s.severity).with("subject", s.subject).with("name", s.name).
			Gauge("findings", n, "Findings in the cluster's status, by kind, severity (level) and subject.")
	}
}
