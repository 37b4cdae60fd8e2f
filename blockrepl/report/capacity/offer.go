package capacity

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
)

// Wish holds the placement options of a new volume.
type Wish struct {
	Copies int // 0: the default
	Tags   []string
	Apart  string
}

// suits reports whether the disk d of server s may take a copy of a volume with these placement options, whatever its
// size.
func (w *Wish) suits(s *client.ServerStatus, d *client.DiskStatus) bool {
	lacks := func(tag string) bool { return !slices.Contains(s.Tags, tag) && !slices.Contains(d.Tags, tag) }
	return !s.Door && !s.Draining && !s.Closed() && s.Unfit == "" && d.State == client.DiskOK && (w.Apart == "" || s.Place[w.Apart] != "") && !slices.ContainsFunc(w.Tags, lacks)
}

// Suits reports whether a server may take a copy of a volume with the placement options w, whatever its size.
func Suits(s *client.ServerStatus, w Wish) bool {
	return s.Answers && slices.ContainsFunc(disksOf(s), func(d client.DiskStatus) bool { return w.suits(s, &d) })
}

// LargestOn returns the size of the largest volume with the placement options w of which a server would take a copy.
func LargestOn(s *client.ServerStatus, w Wish) (bytes int64) {
	for _, d := range disksOf(s) {
		if s.Answers && w.suits(s, &d) {
			bytes = max(bytes, d.LargestBytes)
		}
	}
	return bytes
}

// OfferOf returns the space for new volumes with these options.
func OfferOf(servers []client.ServerStatus, w Wish) client.Offer {
	servers = slices.DeleteFunc(slices.Clone(servers), func(s client.ServerStatus) bool { return s.Door })
	list := make([]placement.Server, len(servers))
	for i := range servers {
		list[i] = candidate(&servers[i])
	}
	copies, witnesses := placement.Shape(list, w.Copies)
	w.Copies = copies
	o := client.Offer{Copies: copies, LargestBytes: largest(servers, list, w, witnesses)}
	if o.LargestBytes > 0 {
		o.AvailableBytes = available(servers, w)
	}
	return o
}

// WithinQuota returns the part of an offer that the quotas of a project leave to its new volumes.
func WithinQuota(o client.Offer, p *client.Project) client.Offer {
	if p.Quota.SizeBytes > 0 {
		left := max(0, p.Quota.SizeBytes-p.Use.SizeBytes)
		o.LargestBytes = min(o.LargestBytes, left)
		o.AvailableBytes = min(o.AvailableBytes, left)
	}
	if p.Quota.Volumes > 0 && p.Use.Volumes >= p.Quota.Volumes {
		return client.Offer{Copies: o.Copies}
	}
	return o
}

// largest returns the greatest volume size for which `volume create` would find enough servers. list holds the same
// servers in the form that package placement takes.
func largest(servers []client.ServerStatus, list []placement.Server, w Wish, witnesses int) int64 {
	most := make([]int64, len(servers))
	for i := range servers {
		most[i] = LargestOn(&servers[i], w)
	}
	sizes := slices.Compact(slices.Sorted(slices.Values(most)))
	fitting := sort.Search(len(sizes), func(n int) bool {
		for i := range list {
			s := &servers[i]
			list[i].NoCopy = most[i] < sizes[n]
			if list[i].Away { // a minority of a new volume's servers may be absent, and their space is not checked
				list[i].NoCopy = !w.suits(s, &disksOf(s)[0])
			}
		}
		_, err := placement.Initial(list, placement.Request{Apart: w.Apart}, w.Copies, witnesses, fixedDraw())
		return err != nil
	})
	if fitting == 0 {
		return 0
	}
	return sizes[fitting-1]
}

// candidate returns a server as placement sees it, without its load.
func candidate(s *client.ServerStatus) placement.Server {
	p := placement.Server{ID: s.Server, Place: s.Place, Tags: s.Tags, Unfit: s.Unfit}
	switch {
	case s.Draining:
		p.Unfit = "draining"
	case s.Cordoned:
		p.Unfit = placement.Cordoned
	case s.InMaintenance():
		p.Unfit = placement.InMaintenance
		p.Away = true
	case !s.Answers:
		p.Unfit = "no answer"
		p.Away = !s.Linked
	}
	return p
}

// fixedDraw returns a random source with a fixed seed, so that an unchanged cluster always gives the same figures.
func fixedDraw() *rand.Rand { return rand.New(rand.NewPCG(0, 0)) }

// available returns the bytes that new volumes could hold together.
func available(servers []client.ServerStatus, w Wish) (total int64) {
	sharers := countSharers(servers, w.suits)
	domains := map[string]int64{} // free bytes by failure domain: a server, or a value of the label in Apart
	for i := range servers {
		s := &servers[i]
		for _, d := range disksOf(s) {
			if s.Answers && w.suits(s, &d) {
				domains[cmp.Or(s.Place[w.Apart], s.Server)] += min(d.FreeBytes/max(1, sharers[d.Store]), headroom(&d))
			}
		}
	}
	// Two copies never share a domain, so the copies-1 largest domains may be impossible to fill. For each number of
	// largest domains set aside, the remaining ones must hold the remaining copies; the smallest result counts.
	rising := slices.Sorted(maps.Values(domains))
	rest := int64(0)
	copies := min(w.Copies, len(rising)) // any further copies would be on absent servers
	for i, free := range rising {
		rest += free
		if held := int64(i + 1 + copies - len(rising)); held == 1 || held > 1 && rest/held < total {
			total = rest / held
		}
	}
	return total
}

// countSharers counts the selected disks on each file system or pool.
func countSharers(servers []client.ServerStatus, selects func(*client.ServerStatus, *client.DiskStatus) bool) map[string]int64 {
	sharers := map[string]int64{}
	for i := range servers {
		s := &servers[i]
		for j := range s.Disks {
			if d := &s.Disks[j]; d.Store != "" && selects(s, d) {
				sharers[d.Store]++
			}
		}
	}
	return sharers
}
