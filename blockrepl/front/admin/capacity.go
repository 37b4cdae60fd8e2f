package admin

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/prometheus/client_golang/prometheus"
)

// Comes from: this server's disks, and a survey of the cluster. Does: names their figures. Goes to: the metrics.

// capacityExporters is the number of servers that export the cluster's figures. Each scrape costs such a server a
// survey, so a large cluster cannot afford one on every server.
const capacityExporters = 3

// spaceMetrics describes a client.DiskSpace.
type spaceMetrics struct{ size, free, used, promised *prometheus.Desc }

func newSpaceMetrics(prefix, of string, labels ...string) spaceMetrics {
	return spaceMetrics{
		size:     metric(prefix+"_size_bytes", "The size of "+of+".", labels...),
		free:     metric(prefix+"_free_bytes", "The free space of "+of+".", labels...),
		used:     metric(prefix+"_used_bytes", "The space of "+of+" that is used by: images, snapshots, journals, removed, other.", append(slices.Clone(labels), "by")...),
		promised: metric(prefix+"_promised_bytes", "The full sizes of the copies on "+of+".", labels...),
	}
}

var (
	diskSpace    = newSpaceMetrics("disk", "the disk", "disk")
	tagSpace     = newSpaceMetrics("tag", "the disks with the tag", "tag")
	clusterSpace = newSpaceMetrics("cluster", "the cluster's disks")

	descDiskState      = metric("disk_state", "1 for the state that the disk is in: ok, draining, closed, failed, journal.", "disk", "state")
	descDiskLimit      = metric("disk_overcommit", "The limit of the disk's promises, as a multiple of its size; 0: none.", "disk")
	descDiskGrowth     = metric("disk_growth_bytes", "The change of the disk's used space in the last day.", "disk")
	descDiskLargest    = metric("disk_largest_volume_bytes", "The largest new volume of which the disk would take a copy.", "disk")
	descTagLargest     = metric("tag_largest_volume_bytes", "The largest volume that can be created with the tag.", "tag")
	descClusterLargest = metric("cluster_largest_volume_bytes", "The largest volume that can be created.")
	descUncounted      = metric("cluster_uncounted", "Servers and disks that the cluster's figures omit.")
	descLossFits       = metric("cluster_largest_server_fits", "1 if the copies of the server with the most data would fit on the others.")
)

type gaugeFunc = func(*prometheus.Desc, float64, ...string)

func (m spaceMetrics) export(gauge gaugeFunc, s client.DiskSpace, labels ...string) {
	gauge(m.size, float64(s.SizeBytes), labels...)
	gauge(m.free, float64(s.FreeBytes), labels...)
	gauge(m.promised, float64(s.PromisedBytes), labels...)
	for by, bytes := range map[string]int64{"images": s.ImageBytes, "bookmarks": s.BookmarkBytes, "journals": s.JournalBytes, "removed": s.RemovedBytes, "other": s.OtherBytes} {
		gauge(m.used, float64(bytes), append(slices.Clone(labels), by)...)
	}
}

// exportCapacity exports the figures of this server's disks and, if it is its turn, of the cluster.
func (d *API) exportCapacity(ctx context.Context, gauge gaugeFunc) {
	disks, _ := d.server.Storage().DiskUsage(ctx)
	for _, disk := range disks {
		gauge(descDiskState, 1, disk.Name, string(disk.State))
		if disk.State == client.DiskFailed {
			continue
		}
		diskSpace.export(gauge, disk.DiskSpace, disk.Name)
		gauge(descDiskLimit, disk.Overcommit, disk.Name)
		gauge(descDiskGrowth, float64(disk.GrowthBytes), disk.Name)
		gauge(descDiskLargest, float64(disk.LargestBytes), disk.Name)
	}
	if len(disks) == 0 || !d.exportsCluster() {
		return
	}
	c := d.Survey(ctx, "").Capacity
	clusterSpace.export(gauge, c.DiskSpace)
	gauge(descClusterLargest, float64(c.LargestBytes))
	gauge(descUncounted, float64(len(c.Uncounted)))
	if c.Loss != nil {
		gauge(descLossFits, truth(c.Loss.Fits))
	}
	for _, t := range c.Tags {
		tagSpace.export(gauge, t.DiskSpace, t.Tag)
		gauge(descTagLargest, float64(t.LargestBytes), t.Tag)
	}
}

// exportsCluster reports whether this server is among the first running ones that are no doors.
func (d *API) exportsCluster() bool {
	before := d.server.Directory().View().Where(func(s directory.Seen) bool { return s.Linked() && !s.Door && s.ID.Compare(d.server.ID()) < 0 })
	return len(before) < capacityExporters
}
