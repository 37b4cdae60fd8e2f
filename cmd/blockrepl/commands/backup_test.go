package commands

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

func TestArchiveIsCompleteOnlyIfRestorable(t *testing.T) {
	at := time.Unix(1, 0)
	for _, c := range []struct {
		st       client.ArchiveStatus
		says     string
		archived bool
		hasFive  bool
	}{
		{client.ArchiveStatus{Number: 5, Newest: at, Oldest: at}, "has everything", true, true},
		{client.ArchiveStatus{Number: 4, Newest: at, Oldest: at, LagRecords: 1}, "lacks the newest 1 record", true, false},
		{client.ArchiveStatus{Number: 4, Newest: at, Oldest: at, LagRecords: 1, LagSeconds: 90}, "1m30s behind, 1 record", false, false},
		{client.ArchiveStatus{Number: 5, Newest: at, BaselessSeconds: 2}, "has all records, but needs a new base (full backup)", true, false},
		{client.ArchiveStatus{Number: 5, Newest: at, BaselessSeconds: 90}, "has all records, but needs a new base (full backup)", false, false},
		{client.ArchiveStatus{Number: 5, Newest: at, Oldest: at, BehindGap: true}, "has all records, but needs a new base (full backup)", false, false},
		{client.ArchiveStatus{Unseen: true, LagRecords: 5}, "this server has not yet read the archive", true, false},
		{client.ArchiveStatus{Unseen: true, LagRecords: 5, LagSeconds: 90}, "this server has not yet read the archive", false, false},
		{client.ArchiveStatus{LagRecords: 5}, "has nothing yet", true, false},
		{client.ArchiveStatus{Unused: true}, "nobody has written to it", true, true},
	} {
		if says, archived, has := archiveLag(&c.st), isArchived(&c.st), c.st.Has(5); says != c.says || archived != c.archived || has != c.hasFive {
			t.Errorf("%+v: %q %v %v, want %q %v %v", c.st, says, archived, has, c.says, c.archived, c.hasFive)
		}
	}
}

func TestArchiveTroubleSetsTheExitStatus(t *testing.T) {
	var cluster, server statusResponse
	cluster.Servers = []client.ServerStatus{}
	late := finding.List{finding.New(finding.LateArchive, "the archive lacks records", finding.None)}
	cluster.ClusterVolumes = []client.ClusterVolume{{State: client.StateHealthy, Findings: late}}
	server.Volumes = []client.VolumeStatus{{State: client.StateHealthy, Findings: late}}
	for what, err := range map[string]error{"status": cluster.exit(), "status --server": server.exit(), "drill": drillExit(&client.DrillReport{Failure: "differs"})} {
		if err != term.QuietExit(term.ExitUnhealthy) && asFailure(err).Code != term.ExitUnhealthy {
			t.Errorf("%s: got %v, want exit status 4", what, err)
		}
	}
	if cluster.ignoreArchive = true; cluster.exit() != nil {
		t.Error("status --ignore-archive fails because of the archive")
	}
}
