package backupmeta

import (
	"encoding/json"
	"testing"
)

func TestWithSettingsOutlastsTheFindingsOfAnOlderServer(t *testing.T) {
	set := Follow{Version: 1, WithSettings: true}
	dropped := Follow{Version: 1, Findings: Findings{Number: 1}}
	for _, got := range []Follow{set.merge(&dropped), dropped.merge(&set)} {
		if !got.WithSettings || got.Findings.Number != 1 {
			t.Errorf("got %+v", got)
		}
	}
	if set.merge(&Follow{Version: 2}).WithSettings {
		t.Error("a later command cannot clear the flag")
	}
}

func TestPolicyOfRelease050BringsNoSettings(t *testing.T) {
	for stored, want := range map[string]bool{`{"id":"x","version":1,"url":"u"}`: false, `{"id":"x","version":1,"url":"u","with_settings":true}`: true} {
		var f Follow
		if err := json.Unmarshal([]byte(stored), &f); err != nil || f.WithSettings != want {
			t.Errorf("%s: got %+v, %v", stored, f, err)
		}
	}
}
