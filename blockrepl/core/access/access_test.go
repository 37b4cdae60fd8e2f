package access

import (
	"errors"
	"path"
	"slices"
	"strings"
	"testing"
)

func TestDecide(t *testing.T) {
	admin := Identity{Kind: LocalUser, Name: "root", Role: Admin}
	viewer := Identity{Kind: Certificate, Name: "wall", Role: Viewer}
	shopViewer := Identity{Kind: Certificate, Name: "tom", Role: Viewer, Projects: []string{"shop"}}
	operator := Identity{Kind: Certificate, Name: "eve", Role: Operator, Projects: []string{"shop"}}
	own, foreign, loose := Volume{Name: "shop-db", Project: "shop"}, Volume{Name: "hr-db", Project: "hr"}, Volume{Name: "db"}
	const outside = `operator eve lacks the right "create" for the name "hr-db", because that name is outside project shop`
	for _, tt := range []struct {
		id     Identity
		action Action
		volume Volume
		want   string
	}{
		{admin, Remove, foreign, ""},
		{admin, ManageServers, Volume{}, ""},
		{admin, "", Volume{}, `local user root (uid 0) lacks the right ""`},
		{OfServer("a"), Override, loose, ""},
		{viewer, See, loose, ""},
		{viewer, Read, own, `viewer wall lacks the right "read"`},
		{viewer, Watch, Volume{}, ""},
		{Identity{Kind: Anonymous, Role: Viewer}, Watch, Volume{}, ""},
		{shopViewer, See, own, ""},
		{shopViewer, Remove, own, `viewer tom lacks the right "remove" in project shop`},
		{shopViewer, Remove, foreign, "hidden"},
		{operator, RollBack, own, ""},
		{operator, Override, own, `operator eve lacks the right "override" in project shop`},
		{operator, ManageServers, Volume{}, `operator eve lacks the right "manage-servers" in project shop`},
		{operator, See, Volume{}, `operator eve lacks the right "see" for the whole cluster, and has it only in project shop`},
		{operator, See, foreign, "hidden"},
		{operator, ManageCopies, foreign, "hidden"},
		{operator, See, loose, "hidden"},
		{operator, Create, Volume{Name: "shop-new", Project: "shop", New: true}, ""},
		{operator, Create, Volume{Name: "hr-db", Project: "hr", New: true}, outside},
		{operator, Create, Volume{Name: "hr-db", New: true}, outside},
		{Identity{Role: Operator}, See, own, "hidden"},
		{Identity{Role: Operator, Projects: []string{""}}, See, loose, "hidden"},
		{Identity{Name: "b", Role: Renewer}, Renew, Volume{}, ""},
		{Identity{Name: "b", Role: Renewer}, See, Volume{}, `server b lacks the right "see"`},
		{Identity{}, Enter, Volume{}, ""},
		{Identity{}, See, own, `a stranger lacks the right "see"`},
		{Identity{Name: "eve", Role: "owner"}, See, own, `owner eve lacks the right "see"`},
	} {
		got := ""
		if err := Decide(tt.id, tt.action, tt.volume); errors.Is(err, ErrHidden) {
			got = "hidden"
		} else if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%v, %s, %+v: got %q, want %q", tt.id, tt.action, tt.volume, got, tt.want)
		}
	}
}

func TestContextWithoutIdentityHasNoRights(t *testing.T) {
	id, ok := From(t.Context())
	if ok || id.Sees("") || slices.ContainsFunc(Actions(), func(a Action) bool { return a != Enter && id.Has(a) }) {
		t.Errorf("got %+v, %v; want a stranger", id, ok)
	}
	if id, ok := From(With(t.Context(), OfServer("a"))); !ok || id.String() != "server a" {
		t.Errorf("got %v, %v; want server a", id, ok)
	}
}

func TestPatternsMatchNames(t *testing.T) {
	p, err := ParsePatterns("web-*, db?")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][2]bool{ // allows, owns
		"web-": {true, true}, "db1": {true, true}, "db12": {}, "web": {}, "": {}, "web-a/b": {}, "web-*": {},
		"db1.partial": {false, true}, "db1~0123abcd": {false, true}, "db1.partial~0123abcd": {false, true}, ".partial": {},
	} {
		if got := [2]bool{p.Allows(name), p.Owns(name)}; got != want {
			t.Errorf("%q: allowed and owned %v, want %v", name, got, want)
		}
	}
	for _, text := range []string{"", "a,", "[ab]", `a\*`, "a/b", "-a", strings.Repeat("a,", PatternsMax) + "a"} {
		if _, err := ParsePatterns(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// words returns all texts of 1 to length characters of alphabet.
func words(alphabet string, length int) (all []string) {
	if length == 0 {
		return nil
	}
	for _, rest := range append(words(alphabet, length-1), "") {
		for _, c := range alphabet {
			all = append(all, string(c)+rest)
		}
	}
	return all
}

func TestOverlapAgreesWithTryingAllNames(t *testing.T) {
	patterns, names := words("ab*?", 3), words("ab", 6)
	matched := map[string][]string{}
	for _, p := range patterns {
		matched[p] = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !Patterns{p}.Allows(name) })
	}
	for _, a := range patterns {
		for _, b := range patterns {
			want := slices.ContainsFunc(matched[a], func(name string) bool { return slices.Contains(matched[b], name) })
			example, got := Patterns{a}.Overlap(Patterns{b})
			inA, _ := path.Match(a, example)
			inB, _ := path.Match(b, example)
			if got != want || got && (!inA || !inB || example == "") {
				t.Fatalf("%s and %s: got %q, %v; want %v", a, b, example, got, want)
			}
		}
	}
	stars := strings.Repeat("*a", 31)
	if example, ok := (Patterns{stars + "b"}).Overlap(Patterns{stars + "c"}); ok {
		t.Errorf("patterns with different endings overlap in %q", example)
	}
}

func TestPublishedSnapshotCanOnlyBeCloned(t *testing.T) {
	for _, role := range []Role{Operator, Viewer} {
		for _, action := range adminRights {
			err := Decide(Identity{Role: role, Projects: []string{"shop"}}, action, Volume{Name: "debian", Published: true})
			if (err == nil) != (role == Operator && action == Clone) || errors.Is(err, ErrHidden) {
				t.Errorf("%s, %s: got %v", role, action, err)
			}
		}
	}
}
