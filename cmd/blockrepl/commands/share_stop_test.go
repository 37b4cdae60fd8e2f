package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

func TestStoppedShareKeepsItsPlaceAndRaisesNoAlarm(t *testing.T) {
	atCluster(t, func(o operator) {
		g := o.FakeGateways()
		o.do("volume create files 16MiB --servers b,a,c", 0, "")
		o.do("volume create other 16MiB", 0, "")
		create := "share create files" + asNFS + " --rule 10.0.0.17=ro --look-up-groups"
		o.do(create, 0, "")
		o.do("share stop files", 0, "share files is stopped;")
		o.do("share stop files", 0, "is stopped already")
		time.Sleep(15 * time.Second) // virtual time, after which an unserved share would be an event
		o.do("status", 0, "blockrepl share start files")
		seen := o.do("events --json", 0, "share-stopped") + o.fetched(1, "/metrics")
		if strings.Contains(seen, "share-unserved") || strings.Contains(seen, "blockrepl_share_served{") {
			t.Errorf("a stopped share counts as unserved:\n%s", seen)
		}
		o.do(create, term.ExitRefused, "blockrepl share start files")
		o.do("share create other"+asNFS, term.ExitRefused, "is in use by share files")
		o.do("share move files", term.ExitRefused, "it is stopped")
		o.do("share set files --allow 10.0.0.0/25", 0, "with the rules 10.0.0.17=ro")
		o.do("share set files --allow 10.0.0.1", term.ExitUsage, "allows no such client")

		repairer := o.ConnectTo(1, "files")
		o.do("share start files", term.ExitRefused, "clients are attached to volume files")
		repairer.Leave()
		repairer.Close()
		g.Absent = true
		o.do("share start files", term.ExitRefused, "no gateway runs")
		g.Absent = false
		o.do("share start files", 0, "is started: NFS at 10.0.0.200, served by gateway a")
		o.do("share start files", 0, "is started already")
		o.do("share set files --no-rules --dry-run", 0, "10.0.0.0/25; the gateway looks up")
		o.do("share remove files", 0, "--rule 10.0.0.17=ro --look-up-groups")
	})
}
