package commands

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

func TestStatusShowsAFailedDiskOnce(t *testing.T) {
	const why, next = "disk d1 has failed: open /d1: input/output error", "look for the cause in the kernel's log"
	var s statusResponse
	s.Servers = []client.ServerStatus{{Server: "c", Answers: true, Reason: why, Next: "on c: " + next,
		Disks: []client.DiskStatus{{Name: "d1", State: client.DiskFailed, Reason: why, Next: next}}}}
	volume := func(name, seen, local, advice string) {
		list := finding.List{{Kind: finding.Degraded, Text: seen}, {Kind: finding.Disk, Server: "c", Disk: "d1", Text: "c: " + why, Next: finding.Manual(advice)}}
		if local == "" {
			list[0] = client.Finding{Kind: finding.OutOfSync, Server: "c", Text: seen}
		} else {
			list[0].Next, list[1].Next = finding.Manual(advice), finding.Manual("c: "+next)
			list = append(list, client.Finding{Text: strings.TrimPrefix(local, "; ")})
		}
		v := client.ClusterVolume{Name: name, State: client.StateDegraded}
		finding.SetVolume(&v, list)
		s.ClusterVolumes = append(s.ClusterVolumes, v)
		own := client.VolumeStatus{Name: name, State: client.StateFailed}
		finding.SetCopy(&own, finding.List{finding.New(finding.Disk, why, finding.Manual(next)),
			finding.New(finding.ImageUnavailable, strings.TrimPrefix(local, "; "), finding.None)})
		s.Volumes = append(s.Volumes, own)
	}
	volume("db", "c is not in sync: image: apply image /d1/db.img: input/output error", "", "c: "+next)
	volume("web", "c is not in sync: image: "+why, "", "c: "+next+"; or promote another one")
	volume("mail", "b is down", "; the copy waits for its disk", "start b")
	check := func(want ...string) {
		t.Helper()
		got := strings.Join(s.lines(&page{}), "\n")
		for _, text := range append(want, "input/output error", next, "the copy waits for its disk") {
			if strings.Count(got, text) != 1 {
				t.Errorf("want %q once in:\n%s", text, got)
			}
		}
	}
	check("affects db, mail, web", "both: the copy on disk c/d1 cannot be used", "b is down", "start b")
	if !strings.Contains(s.ClusterVolumes[0].Reason, why) {
		t.Errorf("the JSON has lost the cause: %s", s.ClusterVolumes[0].Reason)
	}
	s.Servers = nil // as with --server c
	check()
}
