package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
)

// fillersNamed is how many of the volumes that fill a link its finding names.
const fillersNamed = 3

// fullLinks returns a finding for each link from this server that limits the writes.
func (d *Reporter) fullLinks() (list finding.List) {
	host := d.server.Host()
	links := host.Links.Up()
	slices.SortFunc(links, func(a, b *peer.Link) int { return a.Peer().Compare(b.Peer()) })
	nameOf := func(tag uint64) string {
		if v := host.ByTag(tag); v != nil {
			return v.Name()
		}
		return "background copies"
	}
	for _, l := range links {
		if load := l.Load(); load.Full {
			why := fmt.Sprintf("its link to %s is full at %s/s, so writes wait for it; filled by %s", l.Peer(), units.Bytes(load.Rate), fillers(load, nameOf))
			next := finding.Manual("if writes are too slow: get a faster network, give the busiest volumes the option bandwidth, or lower the server's copy_rate")
			list = append(list, finding.New(finding.FullLink, why, next))
		}
	}
	return list
}

// fillers lists the volumes that have sent the most, each with its share of the link.
func fillers(load window.Load, nameOf func(tag uint64) string) string {
	var total int64
	sent := map[string]int64{}
	for tag, n := range load.Volumes {
		total += n
		sent[nameOf(tag)] += n
	}
	names := slices.SortedFunc(maps.Keys(sent), func(a, b string) int { return cmp.Or(cmp.Compare(sent[b], sent[a]), cmp.Compare(a, b)) })
	for i, name := range names {
		names[i] = fmt.Sprintf("%s (%d%%)", name, 100*sent[name]/total)
	}
	return units.Some(names, fillersNamed)
}
