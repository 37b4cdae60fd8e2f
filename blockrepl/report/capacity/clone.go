package capacity

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
)

// CloneStays reports whether placement would put a clone with these options and this size on near, the servers that
// hold its source. It would not if those are fuller than others.
func CloneStays(servers []client.ServerStatus, near []string, w Wish, sizeBytes int64) bool {
	var list []placement.Server
	for i := range servers {
		s := &servers[i]
		p := candidate(s)
		p.Volumes = s.Volumes
		for _, d := range disksOf(s) {
			if s.Answers && w.suits(s, &d) && (d.LargestBytes >= sizeBytes || slices.Contains(near, s.Server)) {
				p.Disks = append(p.Disks, placement.Disk{Name: d.Name, TotalBytes: d.SizeBytes, FreeBytes: d.FreeBytes, Overcommit: d.Overcommit})
			}
		}
		if len(p.Disks) > 0 {
			list = append(list, p)
		}
	}
	q := placement.Request{Apart: w.Apart, SizeBytes: sizeBytes, NearCopies: near, Spread: true}
	chosen, err := placement.Initial(list, q, len(near), 0, fixedDraw())
	return err != nil || !slices.ContainsFunc(chosen, func(id string) bool { return !slices.Contains(near, id) })
}
