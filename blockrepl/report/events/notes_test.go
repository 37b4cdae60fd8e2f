package events

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Every new note must be classified as an event kind or a detail.
func TestEveryNoteHasAKindOrIsExempt(t *testing.T) {
	found := map[string]bool{}
	var sources strings.Builder
	for _, dir := range []string{"../../core/replica", "../../front/populate", "../../backup/restorer", "../../backup/standby", "../../server", "../../volume", "../../backup/uploader", "../../snapshot/pointintime", "../../cluster/storage", "../../link/scrub"} {
		paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range paths {
			if !strings.HasSuffix(path, "_test.go") {
				textsOfNotes(t, path, found, &sources)
			}
		}
	}
	if len(found) < 45 {
		t.Errorf("found %d notes, want more: does the test still read them?", len(found))
	}
	for text := range found {
		if _, ok := notes[replica.ConstantOf(text)]; !ok {
			t.Errorf("no row for the note %q", text)
		}
	}
	for text := range notes {
		if !strings.Contains(sources.String(), strings.TrimSuffix(strconv.Quote(text), `"`)) {
			t.Errorf("nobody notes %q any more", text)
		}
	}
	uses := map[string]int{}
	for _, name := range regexp.MustCompile(`\bNote[A-Z]\w*`).FindAllString(sources.String(), -1) {
		uses[name]++
	}
	for _, m := range regexp.MustCompile(`\b(Note[A-Z]\w*) += "`).FindAllStringSubmatch(sources.String(), -1) {
		if uses[m[1]] < 2 {
			t.Errorf("nobody notes %s any more", m[1])
		}
	}
}

// textsOfNotes finds the texts that a file passes to note and warn or puts into a Note, directly or through
// its constants and variables.
func textsOfNotes(t *testing.T, path string, found map[string]bool, sources *strings.Builder) {
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	sources.Write(source)
	f, err := parser.ParseFile(token.NewFileSet(), path, source, 0)
	if err != nil {
		t.Fatal(err)
	}
	global := map[string][]string{}
	for _, d := range f.Decls {
		if _, isFunc := d.(*ast.FuncDecl); !isFunc {
			collectValues(d, global, found)
		}
	}
	for _, d := range f.Decls {
		named := maps.Clone(global)
		collectValues(d, named, found)
		collectNotes(d, named, found)
	}
}

// collectValues adds the texts of a declaration's constants and variables to named.
func collectValues(d ast.Decl, named map[string][]string, found map[string]bool) {
	ast.Inspect(d, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			for i, name := range n.Names {
				if i >= len(n.Values) {
					continue
				}
				texts := literals(n.Values[i], nil)
				named[name.Name] = append(named[name.Name], texts...)
				if strings.HasPrefix(name.Name, "Note") && len(texts) > 0 { // used in other files
					found[texts[0]] = true
				}
			}
		case *ast.AssignStmt:
			for i, left := range n.Lhs {
				if name, ok := left.(*ast.Ident); ok && i < len(n.Rhs) {
					named[name.Name] = append(named[name.Name], literals(n.Rhs[i], nil)...)
				}
			}
		}
		return true
	})
}

// collectNotes adds the texts of a declaration's notes to found.
func collectNotes(d ast.Decl, named map[string][]string, found map[string]bool) {
	ast.Inspect(d, func(n ast.Node) bool {
		var text ast.Expr
		switch n := n.(type) {
		case *ast.CallExpr:
			if s, ok := n.Fun.(*ast.SelectorExpr); ok && (s.Sel.Name == "note" || s.Sel.Name == "warn") && len(n.Args) > 0 {
				text = n.Args[0]
			}
		case *ast.CompositeLit:
			if s, ok := n.Type.(*ast.SelectorExpr); ok && s.Sel.Name == "Note" {
				for _, e := range n.Elts {
					if field, ok := e.(*ast.KeyValueExpr); ok && field.Key.(*ast.Ident).Name == "Text" {
						text = field.Value
					}
				}
			}
		}
		for _, s := range literals(text, named) {
			found[s] = true
		}
		return true
	})
}

func literals(e ast.Expr, named map[string][]string) []string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if s, err := strconv.Unquote(e.Value); err == nil && e.Kind == token.STRING {
			return []string{s}
		}
	case *ast.BinaryExpr:
		return literals(e.X, named)
	case *ast.Ident:
		return named[e.Name]
	}
	return nil
}

func TestEveryKindIsListedOnce(t *testing.T) {
	listed := map[client.EventKind]bool{}
	for _, kind := range client.EventKinds {
		if listed[kind] {
			t.Errorf("%s is listed twice", kind)
		}
		listed[kind] = true
	}
	for text, about := range notes {
		if about.kind != "" && !listed[about.kind] {
			t.Errorf("%q is of the kind %q, which client.EventKinds lacks", text, about.kind)
		}
		if about.kind == "" && about.text != "" {
			t.Errorf("%q has a text and no kind", text)
		}
	}
}
