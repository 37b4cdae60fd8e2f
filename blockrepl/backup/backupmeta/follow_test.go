package backupmeta

import "testing"

func TestVolumesOnlyOutlastsTheFindingsOfAnOlderServer(t *testing.T) {
	set := Follow{Version: 1, VolumesOnly: true}
	dropped := Follow{Version: 1, Findings: Findings{Number: 1}}
	for _, got := range []Follow{set.merge(&dropped), dropped.merge(&set)} {
		if !got.VolumesOnly || got.Findings.Number != 1 {
			t.Errorf("got %+v", got)
		}
	}
	if set.merge(&Follow{Version: 2}).VolumesOnly {
		t.Error("a later command cannot clear the flag")
	}
}
