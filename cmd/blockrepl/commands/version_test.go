package commands

import (
	"runtime/debug"
	"testing"
)

func TestVersionNamesTheCommitWithoutTheMakefile(t *testing.T) {
	vcs := []debug.BuildSetting{{Key: "vcs.revision", Value: "90fe3507d1c2a3b4c5d6"}, {Key: "vcs.time", Value: "2026-12-20T01:02:03Z"}}
	for _, tt := range []struct {
		name, main string
		settings   []debug.BuildSetting
		want       [3]string
	}{
		{"go install at a commit", "v0.0.0-20261220010203-90fe3507d1c2", nil, [3]string{"1.2.3", "90fe3507d1c2", "2026-12-20"}},
		{"go install after a tag", "v0.2.1-0.20261220010203-90fe3507d1c2", nil, [3]string{"1.2.3", "90fe3507d1c2", "2026-12-20"}},
		{"go install at a tag", "v0.2.0", nil, [3]string{"0.2.0", "", ""}},
		{"go build with changes", "v0.2.1-0.20261220010203-90fe3507d1c2+dirty", vcs, [3]string{"1.2.3", "90fe3507d1c2", "2026-12-20"}},
		{"go build at a tag", "v0.2.0", vcs, [3]string{"0.2.0", "90fe3507d1c2", "2026-12-20"}},
		{"go build elsewhere", "(devel)", nil, [3]string{"1.2.3", "", ""}},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: tt.main}, Settings: tt.settings}
		version, commit, date := builtFrom(info, "1.2.3")
		if got := [3]string{version, commit, date}; got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}
