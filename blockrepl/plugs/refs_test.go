package plugs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

func TestEveryRefAndGuardMeansAnOperation(t *testing.T) {
	var routes []operation.Route
	var guarded []string
	for _, feature := range All() {
		plug := feature(new(operation.Host))
		routes = append(routes, plug.Routes()...)
		for name := range plug.Guards {
			guarded = append(guarded, name)
		}
	}
	if len(operation.Referred()) == 0 || len(guarded) == 0 {
		t.Fatal("there is nothing to check")
	}
	for _, op := range operation.Referred() {
		found := slices.DeleteFunc(slices.Clone(routes), func(rt operation.Route) bool { return !op.Matches(&rt) })
		if len(found) != 1 {
			t.Errorf("%v matches %d operations, want one", op, len(found))
		}
	}
	for _, name := range guarded {
		if !slices.ContainsFunc(routes, func(rt operation.Route) bool { return rt.Name == name && rt.Run != nil && !rt.Adapter }) {
			t.Errorf("no operation asks the guard of %q", name)
		}
	}
}

// A Ref that a function makes would escape the test above.
func TestNoFunctionMakesARef(t *testing.T) {
	err := filepath.WalkDir("..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(text), ".RefTo[") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, 0)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			if _, ok := node.(*ast.BlockStmt); ok && strings.Contains(string(text[node.Pos()-file.FileStart:node.End()-file.FileStart]), ".RefTo[") {
				t.Errorf("%s calls RefTo in a function", path)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
