// Package capacity computes the figures of space that the status, the page, the metrics and the plugins show. It is
// pure. Package usage measures the disks.
//
//	capacity.go  Of: the sums for the cluster and for each tag
//	disk.go      the figures and warnings of one disk
//	cramped.go   the warning about a disk that one volume can fill
//	offer.go     OfferOf: the space for new volumes
//	loss.go      whether the copies of the largest server would fit on the others
//	unhealable.go  the volumes whose tags or apart leave no spare server
//	text.go      the figures in words
package capacity

import (
	"cmp"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Of returns the capacity of a cluster.
func Of(st *client.ClusterStatus) *client.Capacity {
	c := &client.Capacity{Offer: OfferOf(st.Servers, Wish{}), Loss: lossOfLargest(st), Unhealable: Unhealable(st)}
	var all []client.DiskStatus
	tagged := map[string][]client.DiskStatus{}
	for i := range st.Servers {
		s := &st.Servers[i]
		if s.Door {
			continue
		}
		c.Warnings = slices.Concat(c.Warnings, Warnings(s), cramped(s, st.ClusterVolumes))
		why := whyUncounted(s)
		if why != "" {
			c.Uncounted = append(c.Uncounted, client.Uncounted{Name: s.Server, Reason: why})
		}
		for _, d := range disksOf(s) {
			counts := why == "" && d.State != client.DiskFailed
			if counts {
				all = append(all, d)
			} else if why == "" {
				c.Uncounted = append(c.Uncounted, client.Uncounted{Name: s.Server + "/" + d.Name, Reason: "failed"})
			}
			for _, tag := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Tags, d.Tags)))) {
				list := tagged[tag]
				if counts && d.State != client.DiskJournal {
					list = append(list, d)
				}
				tagged[tag] = list // store the list even if it is empty, so that a tag without a usable disk is still reported
			}
		}
	}
	c.DiskSpace = Sum(all)
	for _, tag := range slices.Sorted(maps.Keys(tagged)) {
		c.Tags = append(c.Tags, client.TagCapacity{Tag: tag, DiskSpace: Sum(tagged[tag]), Offer: OfferOf(st.Servers, Wish{Tags: []string{tag}})})
	}
	return c
}

func whyUncounted(s *client.ServerStatus) string {
	switch {
	case s.Linked:
		return "not asked"
	case !s.Answers:
		return "no answer"
	case len(s.Disks) == 0:
		return "older version"
	}
	return ""
}

// Sum adds up disks, and counts a file system or pool that several share once. A disk that accepts no copies adds
// only the data that it holds, since its free space is of no use to a volume.
func Sum(disks []client.DiskStatus) (sum client.DiskSpace) {
	type store struct {
		client.DiskSpace
		open bool
	}
	var stores []*store
	byID := map[string]*store{}
	for i := range disks {
		d := &disks[i]
		if d.State == client.DiskFailed {
			continue
		}
		s := byID[d.Store]
		if s == nil || d.Store == "" {
			s = &store{DiskSpace: client.DiskSpace{SizeBytes: d.SizeBytes, FreeBytes: d.FreeBytes}}
			stores = append(stores, s)
			byID[d.Store] = s
		}
		addUse(&s.DiskSpace, &d.DiskSpace)
		s.open = s.open || d.State == client.DiskOK
	}
	for _, s := range stores {
		space := Balanced(s.DiskSpace)
		if !s.open {
			space.SizeBytes = space.UsedBytes() - space.OtherBytes
			space.FreeBytes = 0
			space.OtherBytes = 0
		}
		sum.SizeBytes += space.SizeBytes
		sum.FreeBytes += space.FreeBytes
		sum.OtherBytes += space.OtherBytes
		addUse(&sum, &space)
	}
	return sum
}

func addUse(to, s *client.DiskSpace) {
	to.ImageBytes += s.ImageBytes
	to.SnapshotBytes += s.SnapshotBytes
	to.JournalBytes += s.JournalBytes
	to.RemovedBytes += s.RemovedBytes
	to.PromisedBytes += s.PromisedBytes
}

// disksOf returns a server's disks. A server may list none, because it does not answer or is seen through a limited
// door (proxy). It then gets one placeholder disk, of which at most the free space is known.
func disksOf(s *client.ServerStatus) []client.DiskStatus {
	if len(s.Disks) > 0 {
		return s.Disks
	}
	d := client.DiskStatus{Name: "data", State: client.DiskOK, DiskSpace: client.DiskSpace{FreeBytes: s.FreeBytes}}
	d.LargestBytes = Largest(&d)
	return []client.DiskStatus{d}
}

// Free returns the free space of a server's disks that can hold images, or false if that is unknown.
func Free(s *client.ServerStatus) (bytes int64, ok bool) {
	if len(s.Disks) == 0 {
		return s.FreeBytes, !s.Door && cmp.Or(s.FreeBytes, s.UpSeconds) != 0
	}
	return OfServer(s).FreeBytes, true
}

// OfServer returns the space of a server's disks, as if none were draining.
func OfServer(s *client.ServerStatus) client.DiskSpace {
	disks := slices.Clone(s.Disks)
	for i := range disks {
		if disks[i].State == client.DiskDraining {
			disks[i].State = client.DiskOK
		}
	}
	return Sum(disks)
}
