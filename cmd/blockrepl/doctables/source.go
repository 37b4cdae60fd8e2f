package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"strconv"
	"strings"
)

func isSource(path string) bool {
	return strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
}

func parse(repository fs.FS, path string) (*ast.File, error) {
	text, err := fs.ReadFile(repository, path)
	if err != nil {
		return nil, err
	}
	return parser.ParseFile(token.NewFileSet(), path, text, parser.ParseComments|parser.SkipObjectResolution)
}

// constants returns the top-level constants of the package in dir, in the order of the source.
func constants(repository fs.FS, dir string) (specs []*ast.ValueSpec, err error) {
	entries, err := fs.ReadDir(repository, dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if !isSource(entry.Name()) {
			continue
		}
		file, err := parse(repository, dir+"/"+entry.Name())
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			if group, ok := decl.(*ast.GenDecl); ok && group.Tok == token.CONST {
				for _, spec := range group.Specs {
					specs = append(specs, spec.(*ast.ValueSpec))
				}
			}
		}
	}
	return specs, nil
}

// stringOf evaluates a sum of string literals and known names. It returns "" for any other expression.
func stringOf(e ast.Expr, known map[string]string) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // a number gives ""
		return text
	case *ast.Ident:
		return known[e.Name]
	case *ast.BinaryExpr:
		if x, y := stringOf(e.X, known), stringOf(e.Y, known); x != "" && y != "" {
			return x + y
		}
	}
	return ""
}

// lastName returns b for the expressions b and a.b, and otherwise "".
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
