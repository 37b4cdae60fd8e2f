package placement

import (
	"cmp"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
)

// disks reads disks such as "one ssd used=50, two limit=2". A disk has 100 GiB unless it has a total.
func disks(text string) (list []Disk) {
	for line := range strings.SplitSeq(text, ",") {
		words := strings.Fields(line)
		d := Disk{Name: words[0], TotalBytes: 100 << 30}
		for _, word := range words[1:] {
			key, value, _ := strings.Cut(word, "=")
			switch n, _ := strconv.ParseInt(value, 10, 64); key {
			case "total":
				d.TotalBytes = n << 30
			case "used":
				d.FreeBytes -= n << 30
			case "thin":
				d.SizeBytes = n << 30
			case "limit":
				d.Overcommit = float64(n)
			case "draining":
				d.Draining = true
			case "failed":
				d.Unfit = "failed disk"
			default:
				d.Tags = append(d.Tags, key)
			}
		}
		d.FreeBytes += d.TotalBytes
		list = append(list, d)
	}
	return list
}

// withDisks reads servers such as "a: one ssd, two; b: one".
func withDisks(text string) (servers []Server) {
	for line := range strings.SplitSeq(text, ";") {
		id, list, _ := strings.Cut(line, ":")
		servers = append(servers, Server{ID: strings.TrimSpace(id), Load: Load{Disks: disks(list)}})
	}
	return servers
}

func TestChooseDisk(t *testing.T) {
	for _, c := range []struct {
		name, disks string
		q           Request
		want        string
	}{
		{"the emptiest", "one used=50, two used=10", Request{}, "two"},
		{"afterwards", "small total=10, large total=1000 used=200", Request{SizeBytes: 8 << 30}, "large"},
		{"small thin volumes spread", "one thin=1, two", Request{SizeBytes: 1 << 20}, "two"},
		{"tags of server and disk", "one, two ssd used=90", Request{Tags: []string{"ssd", "fast"}}, "two"},
		{"the near disk", "one, two used=90", Request{NearDisk: "two"}, "two"},
		{"unless it does not fit", "one used=90, two draining", Request{NearDisk: "two"}, "one"},
		{"the limit can be reached", "one limit=2 thin=150", Request{SizeBytes: 50 << 30}, "one"},
		{"a heal prefers to keep it", "one limit=1 thin=60, two thin=300", Request{SizeBytes: 50 << 30, Heal: true}, "two"},
		{"but may pass it", "one limit=1 thin=60", Request{SizeBytes: 50 << 30, Heal: true}, "one"},
		{"reasons", "a, b ssd failed, c ssd draining, d ssd used=99, e ssd limit=1 thin=60", Request{Tags: []string{"ssd"}, Bytes: 3 << 29, SizeBytes: 50 << 30},
			"no disk fits: no tag ssd (a), failed disk (b), draining disk (c), too little space (d lacks 512 MiB), over the overcommit limit (e lacks 10 GiB)"},
	} {
		d, err := ChooseDisk(disks(c.disks), []string{"fast"}, c.q)
		if err != nil {
			d.Name = err.Error()
		}
		if d.Name != c.want {
			t.Errorf("%s: got %q, want %q", c.name, d.Name, c.want)
		}
	}
}

func TestServerIsJudgedByTheDiskThatFits(t *testing.T) {
	for _, c := range []struct {
		name, servers string
		q             Request
		want          string
	}{
		{"its rank", "a: hdd, nvme ssd used=80; b: hdd used=90, nvme ssd used=20", Request{Tags: []string{"ssd"}}, "b"},
		{"free space does not add up", "a: one used=60, two used=60", Request{Bytes: 50 << 30}, "no other server fits: too little space (a)"},
		{"nor do tags", "a: one ssd, two fast", Request{Tags: []string{"ssd", "fast"}}, "no other server fits: no tag fast (a)"},
		{"two copies never share it", "a: one, two", Request{Members: []string{"a"}}, "the cluster has no other server"},
		{"the limit", "a: one limit=1 thin=90, two limit=1 thin=70; b: one failed", Request{SizeBytes: 50 << 30},
			"no other server fits: over the overcommit limit (a/two lacks 20 GiB), failed disk (b)"},
		{"a heal prefers to keep it", "a: one limit=1 thin=60; b: one thin=300", Request{SizeBytes: 50 << 30, Heal: true}, "b"},
		{"but may pass it", "a: one limit=1 thin=60", Request{SizeBytes: 50 << 30, Heal: true}, "a"},
		{"a witness needs no disk", "a: one failed", Request{SizeBytes: 50 << 30, Witness: true}, "a"},
	} {
		id, err := Choose(withDisks(c.servers), c.q, rand.New(rand.NewPCG(1, 1)))
		if err != nil {
			id = cmp.Or(id, err.Error())
		}
		if id != c.want {
			t.Errorf("%s: got %q, want %q", c.name, id, c.want)
		}
	}
}
