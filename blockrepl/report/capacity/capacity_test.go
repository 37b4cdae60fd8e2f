package capacity

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// cluster reads servers such as "a zone=1 images=30 +ssd; b down". A disk has 100 MiB, and "/" begins a further one.
func cluster(text string, volumes ...client.ClusterVolume) *client.ClusterStatus {
	st := &client.ClusterStatus{ClusterVolumes: volumes}
	for line := range strings.SplitSeq(text, ";") {
		words := strings.Fields(line)
		s := client.ServerStatus{Server: words[0], Answers: true, FreeBytes: 50 * mib}
		var d *client.DiskStatus
		bare := false
		for _, word := range append([]string{"/"}, words[1:]...) {
			key, value, _ := strings.Cut(word, "=")
			switch n, _ := strconv.ParseInt(value, 10, 64); key {
			case "/":
				s.Disks = append(s.Disks, client.DiskStatus{Name: fmt.Sprint("d", len(s.Disks)), State: client.DiskOK, DiskSpace: client.DiskSpace{SizeBytes: 100 * mib, FreeBytes: 100 * mib}})
				d = &s.Disks[len(s.Disks)-1]
			case "images":
				d.ImageBytes, d.FreeBytes = n*mib, d.FreeBytes-n*mib
			case "other":
				d.FreeBytes -= n * mib
			case "promised":
				d.PromisedBytes = n * mib
			case "limit":
				d.Overcommit = float64(n)
			case "grew":
				d.GrowthBytes = n * mib
			case "hour":
				d.HourGrowthBytes = n * mib
			case "store":
				d.Store = value
			case "zone":
				s.Place = map[string]string{key: value}
			case "failed", "journal", "draining":
				d.State = client.DiskState(key)
			case "down", "door", "old":
				s.Answers, s.Door, bare = key != "down", key == "door", true
			default:
				d.Tags = append(d.Tags, key[1:])
			}
		}
		for i := range s.Disks {
			s.Disks[i].LargestBytes = Largest(&s.Disks[i])
		}
		if bare {
			s.Disks = nil
		}
		st.Servers = append(st.Servers, s)
	}
	return st
}

// volume has copies on the first servers, and witnesses on the second.
func volume(name, copies, witnesses string, dataMiB int64, p *client.Placement) client.ClusterVolume {
	v := client.ClusterVolume{Name: name, SizeBytes: 100 * mib, Placement: p}
	for _, id := range strings.Fields(copies) {
		v.Roster = append(v.Roster, client.MemberStatus{Server: id, Role: client.RoleCopy})
		v.Disks = append(v.Disks, client.CopyDisk{Server: id, Disk: "d0", UsedBytes: dataMiB * mib})
	}
	for _, id := range strings.Fields(witnesses) {
		v.Roster = append(v.Roster, client.MemberStatus{Server: id, Role: client.RoleWitness})
	}
	return v
}

func TestSumsCountOnlySpaceThatVolumesCanUse(t *testing.T) {
	for _, tt := range []struct {
		servers            string
		size, free, images int64
		uncounted          string
	}{
		{"a images=10; b images=20 other=5; x door", 200, 165, 30, ""},
		{"a store=1 images=10 other=20 / store=1 images=5 other=25; b store=1 images=15 other=15", 100, 70, 30, ""},
		{"a; b down; c old", 100, 100, 0, "not counted: b (no answer), c (older version)"},
		{"a / failed; w", 200, 200, 0, "not counted: a/d1 (failed)"}, // a witness can take the next copy
		{"a; b draining images=10 other=30", 110, 100, 10, ""},
		{"a / journal other=30", 100, 100, 0, ""},
	} {
		c := Of(cluster(tt.servers, volume("v", "a", "w", 0, nil)))
		if c.SizeBytes != tt.size*mib || c.FreeBytes != tt.free*mib || c.ImageBytes != tt.images*mib || UncountedText(c.Uncounted) != tt.uncounted {
			t.Errorf("%+v: got %+v", tt, c)
		}
		if c.ImageBytes+c.OtherBytes != c.UsedBytes() {
			t.Errorf("%s: %+v does not add up", tt.servers, c.DiskSpace)
		}
	}
}

func TestTagSumsTheDisksThatHaveItOrWhoseServerHasIt(t *testing.T) {
	st := cluster("a +ssd images=10 / ; b +ssd /; c +ssd / +rare")
	st.Servers[1].Tags = []string{"ssd"}
	got := Of(st).Tags
	if len(got) != 2 || got[0].SizeBytes != 100*mib || got[0].LargestBytes != 0 || got[1].SizeBytes != 400*mib || got[1].LargestBytes != 89*mib {
		t.Errorf("got %+v", got)
	}
}

func TestSharedBlocksDoNotExceedTheUsedSpace(t *testing.T) {
	got := Balanced(client.DiskSpace{SizeBytes: 100, FreeBytes: 50, ImageBytes: 300, JournalBytes: 10, PromisedBytes: 400})
	if want := (client.DiskSpace{SizeBytes: 100, FreeBytes: 50, ImageBytes: 40, JournalBytes: 10, PromisedBytes: 400}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOfferFollowsThePlacementOfNewVolumes(t *testing.T) {
	for _, tt := range []struct {
		servers            string
		wish               Wish
		largest, available int64
	}{
		{"a; b other=20; c other=50; x door", Wish{}, 49, 50},
		{"a; b other=20; c other=50", Wish{Copies: 2}, 79, 115},
		{"a; b other=20; c down", Wish{}, 79, 80},
		{"a; b down; c down", Wish{}, 0, 0},
		{"a; b; c draining", Wish{}, 0, 0},
		{"a; b; c old", Wish{}, 49, 50},
		{"a limit=2 promised=170", Wish{}, 30, 30},
		{"a limit=1 promised=170", Wish{}, 0, 0},
		{"a other=60 / other=70 / failed", Wish{}, 39, 70},
		{"a other=60 +ssd /", Wish{Tags: []string{"ssd"}}, 39, 40},
		{"a store=1; b store=1", Wish{}, 99, 50},
		{"a zone=1; b zone=1; c zone=2 other=50; d zone=3 other=90", Wish{Copies: 2, Apart: "zone"}, 49, 60},
		{"a zone=1; b zone=1; c zone=2", Wish{Copies: 2, Apart: "zone"}, 0, 0}, // the witness needs a third zone
	} {
		if got := OfferOf(cluster(tt.servers).Servers, tt.wish); got.LargestBytes != tt.largest*mib || got.AvailableBytes != tt.available*mib {
			t.Errorf("%+v: got %d and %d MiB", tt, got.LargestBytes/mib, got.AvailableBytes/mib)
		}
	}
}

func TestLossOfTheLargestServerFollowsTheRulesOfHealing(t *testing.T) {
	two := func(p *client.Placement) []client.ClusterVolume {
		return []client.ClusterVolume{volume("v", "a b", "", 30, p), volume("w", "b", "", 1, nil), volume("x", "a b", "", 30, p)}
	}
	for _, tt := range []struct {
		servers string
		volumes []client.ClusterVolume
		want    string
	}{
		{"a; b; c", two(nil), "server b, the largest, were lost, its copies (61 MiB) would fit"},
		{"a; b; c limit=1 promised=100", two(nil), "would fit"},
		{"a; b; c other=50", two(nil), "1 of its 3 copies would not fit on the others: x: no other server fits: too little space (c)"},
		{"a; b; c other=60 / other=60", two(nil), "would fit"},
		{"a; b; c store=1 other=60 / store=1 other=60", two(nil), "would not fit"},
		{"a; b; c", two(&client.Placement{Tags: []string{"ssd"}}), "no tag ssd"},
		{"a zone=1; b zone=2; c zone=1", two(&client.Placement{Apart: "zone"}), "same zone"},
		{"a; b; c down; d draining; e door", two(nil), "2 of its 3 copies would not fit"},
		{"a; b; w", []client.ClusterVolume{volume("v", "a b", "w", 30, nil)}, "would fit"},
		{"a; b; c", []client.ClusterVolume{volume("v", "a b c", "", 30, nil)}, ""},
		{"a; b; c old", two(nil), ""},
		{"a; b; c", nil, ""},
	} {
		if got := LossText(Of(cluster(tt.servers, tt.volumes...)).Loss); !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", tt.servers, got, tt.want)
		}
	}
}

func TestWarningsBeginAtTheirThresholds(t *testing.T) {
	for disk, want := range map[string][]string{
		"other=84 grew=2 promised=200": nil,
		"other=85":                     {client.WarnFull},
		"other=30 grew=10":             nil,
		"other=31 grew=10":             {client.WarnGrowth},
		"other=52 hour=2":              nil,
		"other=53 hour=2":              {client.WarnGrowth},
		"other=53 hour=2 grew=10":      {client.WarnGrowth},
		"grew=-50":                     nil,
		"promised=201":                 {client.WarnPromised},
		"promised=300 limit=3":         nil,
		"promised=101 limit=1":         {client.WarnPromised},
		"failed other=100":             nil,
	} {
		var got []string
		for _, w := range Of(cluster("a " + disk)).Warnings {
			got = append(got, w.Kind)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", disk, got, want)
		}
	}
}

func TestPrintedLargestSizeIsNeverTooLarge(t *testing.T) {
	for bytes := int64(mib); bytes <= units.VolumeMax; bytes += bytes/7/mib*mib + mib {
		if got, err := units.ParseSize(AtMost(bytes)); err != nil || got > bytes || got < bytes-bytes/10 {
			t.Fatalf("%d reads %q, which is %d: %v", bytes, AtMost(bytes), got, err)
		}
	}
}

func BenchmarkOfAHundredServersAndAThousandVolumes(b *testing.B) {
	var servers []string
	for i := range 100 {
		servers = append(servers, fmt.Sprintf("s%d zone=%d other=%d +ssd / +hdd", i, i%5, i/2))
	}
	st := cluster(strings.Join(servers, ";"))
	for i := range 1000 {
		st.ClusterVolumes = append(st.ClusterVolumes, volume(fmt.Sprint("v", i), fmt.Sprintf("s%d s%d s%d", i%100, (i+1)%100, (i+2)%100), "", 1, nil))
	}
	for b.Loop() {
		Of(st)
	}
}
