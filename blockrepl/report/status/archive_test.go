package status

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestStatusReportsAnUnusableArchive(t *testing.T) {
	for _, c := range []struct {
		st   client.ArchiveStatus
		want string
	}{
		{client.ArchiveStatus{Sends: true, LagSeconds: 20}, ""},
		{client.ArchiveStatus{Unseen: true, LagSeconds: 20}, ""}, // a restart
		{client.ArchiveStatus{LagSeconds: 400}, ""},              // the sender reports it
		{client.ArchiveStatus{Sends: true, BaselessSeconds: 400, BaseElsewhere: true}, "nothing can be restored from the archive; it has lacked a base (full backup) for 6m40s"},
		{client.ArchiveStatus{Sends: true, BaselessSeconds: 400, BehindGap: true}, "the newest state cannot be restored from the archive; it has needed a new base (full backup) for 6m40s"},
		{client.ArchiveStatus{Sends: true, LagSeconds: 400}, "the archive has lacked records for 6m40s"},
		{client.ArchiveStatus{Forked: true, Failure: "two branches"}, "two branches"},
		{client.ArchiveStatus{Failure: "away", LagSeconds: 400}, "the archive has lacked records for 6m40s"},
		{client.ArchiveStatus{Unseen: true, Failure: "403", LagSeconds: 400, BaselessSeconds: 400}, "the archive could not be read for 6m40s"},
		{client.ArchiveStatus{Sends: true, BaselessSeconds: 400}, "nothing can be restored from the archive; it has lacked a base (full backup) for 6m40s"},
	} {
		if got := archiveTrouble(&c.st); got != c.want {
			t.Errorf("%+v: %q, want %q", c.st, got, c.want)
		}
	}
	if got := archiveTrouble(nil); got != "" {
		t.Errorf("no archive: %q", got)
	}
}
