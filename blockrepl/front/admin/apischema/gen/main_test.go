package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestEveryFieldHasACommentAndTheOutputIsCurrent(t *testing.T) {
	want, err := generate("..")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("../" + output); string(got) != want {
		t.Errorf("%s is stale (%v); run: go generate ./blockrepl/front/admin/apischema", output, err)
	}
}

func TestCommentsBecomeDescriptions(t *testing.T) {
	const source = `package p
const RoleCopy, Other = "copy", "other"
const StateUp State = "up" // it runs
type T struct {
	// Servers and DryRun need StateUp. Servers of 0.3.0 send nil.
	Servers []string 'json:"servers"'
	DryRun  bool     'json:"dry_run"'
	Dry     bool     'json:"dry"'
	Hidden  bool     'json:"-"'
	Role    string   'json:"role"' // required: its part: one of the Role constants
	State   *State   'json:"state"' // its health
}`
	file, err := parser.ParseFile(token.NewFileSet(), "", strings.ReplaceAll(source, "'", "`"), parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	files := []*ast.File{file}
	got, err := extract(files, constantsOf(files))
	if err == nil || err.Error() != "p.T.Dry has no comment" {
		t.Errorf("got the error %v, want one about Dry", err)
	}
	for key, want := range map[string]comment{
		"p.T.DryRun": {Text: "`servers` and `dry_run` need \"up\". Servers of 0.3.0 send unset."},
		"p.T.Role":   {Text: "Its part.", Enum: []string{"copy"}, Required: true},
		"p.T.State":  {Text: "Its health.\n* \"up\": it runs", Enum: []string{"up"}},
	} {
		if !reflect.DeepEqual(got[key], want) {
			t.Errorf("%s: got %+v, want %+v", key, got[key], want)
		}
	}
}
