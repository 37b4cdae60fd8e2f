package directory

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestForgottenRemovalStillKeepsOldCertificatesOut(t *testing.T) {
	var l ProjectList
	for i := range removedProjectsMax + 1 {
		l = l.Next([]Project{{ID: fmt.Sprint(i), Name: fmt.Sprint("p", i)}}, at(0))
		l = l.Next(nil, at(int64(100+i)))
	}
	l = l.Next([]Project{{ID: "new", Name: "p0"}}, at(900))
	if len(l.Removed) != removedProjectsMax || !l.Projects[0].Since.Equal(at(100)) {
		t.Errorf("%d removals are kept, and the new project is %+v", len(l.Removed), l.Projects[0])
	}
}

func TestRemovalsMakeRoomForProjects(t *testing.T) {
	l := ProjectList{Removed: []RemovedProject{{Name: strings.Repeat("x", 500), Time: at(100)}}}
	l = l.Next([]Project{{Name: strings.Repeat("y", largeEntryBytesMax-400)}}, at(900))
	if l.isTooLong() || !l.Forgotten.Equal(at(100)) {
		t.Errorf("%d removals are kept, and those until %v are forgotten", len(l.Removed), l.Forgotten)
	}
}

func TestStoredRemovalsOfProjectsAreRead(t *testing.T) {
	const stored = `{"version":{"number":2,"token":7},
		"list":[{"id":"00000000000000a1","name":"shop","patterns":["shop-*"],"since":"1970-01-01T00:01:40Z"}],
		"removed":[{"id":"00000000000000b2","name":"blog","since":"1970-01-01T00:00:10Z","time":"1970-01-01T00:03:20Z"}],
		"forgotten":"1970-01-01T00:00:50Z"}`
	var l ProjectList
	if err := json.Unmarshal([]byte(stored), &l); err != nil {
		t.Fatal(err)
	}
	if got := metadataOf(l.Entry()).CertifiedProjects([]string{"blog", "shop"}, at(99)); !slices.Equal(got, []string{"blog", "shop (removed)"}) {
		t.Errorf("an old certificate has the projects %q", got)
	}
	for since, p := range map[int64]Project{10: {ID: "00000000000000b2", Name: "blog"}, 200: {Name: "blog"}, 50: {Name: "wiki"}} {
		if got := l.sinceOfNew(p); !got.Equal(at(since)) {
			t.Errorf("%+v: got %v, want %v", p, got, at(since))
		}
	}
}
