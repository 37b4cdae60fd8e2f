package leftover

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// intact is the case of an image on a, whose volume is healthy on a, its master b, and c.
func intact(kind Kind) Case {
	c := Case{Kind: kind, Holder: "a"}
	for _, id := range []string{"a", "b", "c"} {
		c.Reports = append(c.Reports, Report{id, client.VolumeStatus{Role: "slave", State: client.StateHealthy, Scrub: &client.ScrubStatus{}}})
		c.Reports[0].Roster = append(c.Reports[0].Roster, client.MemberStatus{Server: id, Role: client.RoleCopy, InSync: true})
	}
	c.Reports[1].Role, c.Reports[1].InSync, c.Reports[1].Roster = "master", []string{"a", "b", "c"}, c.Reports[0].Roster
	return c
}

func TestImageGoesOnlyIfAllItMayHaveIsIntactElsewhere(t *testing.T) {
	const a, b, c = 0, 1, 2
	lack := func(st client.SnapshotStatus, at ...int) func(*Case) {
		return func(k *Case) {
			for _, i := range at {
				k.Reports[i].Snapshots = &st
			}
		}
	}
	resyncing := func(k *Case) {
		k.Reports[a].State, k.Reports[b].InSync, k.Reports[b].Roster[a].InSync = client.StateResyncing, []string{"b", "c"}, false
	}
	for _, row := range []struct {
		name   string
		change func(*Case)
		stays  string // the initials of the kinds that stay
	}{
		{"all is well", func(*Case) {}, ""},
		{"nobody answers", func(k *Case) { k.Reports = []Report{{Server: "b"}} }, "cof"},
		{"the master is suspended", func(k *Case) { k.Reports[b].State = client.StateSuspended }, "cof"},
		{"the master has lost a block", func(k *Case) { k.Reports[b].Scrub.LostBytes = 4096 }, "cof"},
		{"only a slave has noticed that", func(k *Case) { k.Reports[c].Scrub.LostBytes = 4096 }, "cof"},
		{"the copies differ", func(k *Case) { k.Reports[c].Verify = &client.VerifyFinding{} }, "cof"},
		{"no copy has checksums", func(k *Case) {
			for i := range k.Reports {
				k.Reports[i].Scrub.Unchecked = true
			}
		}, "of"},
		{"one copy fetches a snapshot", lack(client.SnapshotStatus{Missing: 1}, c), ""},
		{"only the holder misses no snapshot", lack(client.SnapshotStatus{Missing: 1}, b, c), "cof"},
		{"no member has a snapshot", lack(client.SnapshotStatus{Missing: 1, Lost: []string{"x"}}, a, b, c), "f"},
		{"a copy answered while it was still the witness", func(k *Case) {
			lack(client.SnapshotStatus{Missing: 1}, b)(k)
			k.Reports[c].InSync = []string{"b"}
		}, "cof"},
		{"the holder resyncs", resyncing, "o"},
		{"the holder has become the witness", func(k *Case) { resyncing(k); k.Reports[b].Roster[a].Role = client.RoleWitness }, ""},
		{"an asynchronous holder resyncs", func(k *Case) { resyncing(k); k.Reports[b].Roster[a].Role = client.RoleAsync }, "o"},
		{"a slave is silent", func(k *Case) { k.Reports[c].VolumeStatus = client.VolumeStatus{} }, ""},
		{"space is short", func(k *Case) { k.Early = true }, ""},
		{"space is short, and a slave silent", func(k *Case) { k.Early, k.Reports[c].VolumeStatus = true, client.VolumeStatus{} }, "cof"},
		{"the volume is removed", func(k *Case) { k.Fate, k.Reports = Restorable, nil }, "cof"},
		{"the volume is deleted", func(k *Case) { k.Fate, k.Reports = Gone, nil }, ""},
	} {
		for initial, kind := range map[string]Kind{"c": FailedCopy, "o": OldImage, "f": FormerCopy} {
			k := intact(kind)
			row.change(&k)
			if hold, want := MayGo(k), strings.Contains(row.stays, initial); (hold != nil) != want {
				t.Errorf("%s: kind %s is held by %v, want held: %v", row.name, initial, hold, want)
			}
		}
	}
}

func TestFormerCopyWithASnapshotIsAdvisedToRejoin(t *testing.T) {
	master := Report{Server: "a", VolumeStatus: client.VolumeStatus{Role: "master", State: client.StateDegraded, InSync: []string{"a"}}}
	master.Snapshots = &client.SnapshotStatus{Missing: 1}
	im := Image{Kind: FormerCopy, Title: "the former copy", Rejoin: finding.Run("volume member add", "db", "b"), Delete: finding.Run("volume remove", "db")}
	k := Manager{examinations: map[string]examination{"": {Image: im, objection: MayGo(Case{Kind: FormerCopy, Holder: "b", Reports: []Report{master}})}}}
	if _, next := k.Troubles(); !strings.Contains(next.Text, im.Rejoin.Text) || len(next.Steps) != 1 {
		t.Errorf("the advice is %+v", next)
	}
}

func TestFormerCopyOfARemovedVolumeIsAdvisedToWait(t *testing.T) {
	im := Image{Kind: FormerCopy, Title: "the former copy", Delete: finding.Run("volume remove", "db", "--copy", "b", "--accept-loss"), Due: true}
	k := Manager{examinations: map[string]examination{"": {Image: im, objection: MayGo(Case{Kind: FormerCopy, Fate: Restorable})}}}
	if _, next := k.Troubles(); !strings.HasPrefix(next.Text, "wait") || !strings.HasSuffix(next.Text, im.Delete.Text) || next.Steps[0].If == "" {
		t.Errorf("the advice is %+v", next)
	}
}
