package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"iter"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
)

// Comes from: Go files. Does: finds their declarations. Goes to: extract.go.

func parseDir(dir string) (files []*ast.File, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".go") || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, e.Name()), nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, err
}

// parseEndpoints parses each endpoints.go below root. Such a file has the requests and reports of a feature.
func parseEndpoints(root string) (files []*ast.File, err error) {
	err = filepath.WalkDir(root, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.Name() != "endpoints.go" {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		files = append(files, file)
		return err
	})
	return files, err
}

// specs yields a file's declarations of one kind, each with the comment above its keyword.
func specs[Spec ast.Spec](file *ast.File, kind token.Token) iter.Seq2[Spec, *ast.CommentGroup] {
	return func(yield func(Spec, *ast.CommentGroup) bool) {
		for _, decl := range file.Decls {
			group, ok := decl.(*ast.GenDecl)
			if !ok || group.Tok != kind {
				continue
			}
			for _, spec := range group.Specs {
				if !yield(spec.(Spec), group.Doc) {
					return
				}
			}
		}
	}
}

// constant is an exported string constant.
type constant struct {
	name, value, comment string
	typeName             string // "" if it is untyped
}

func constantsOf(files []*ast.File) (list []constant) {
	for _, file := range files {
		for spec := range specs[*ast.ValueSpec](file, token.CONST) {
			for i, expr := range spec.Values {
				value, err := strconv.Unquote(types.ExprString(expr))
				if err == nil && spec.Names[i].IsExported() {
					list = append(list, constant{spec.Names[i].Name, value, oneLine(spec.Comment), typeName(spec.Type)})
				}
			}
		}
	}
	return list
}

// typeName returns the name of a type, or of its elements, without the package.
func typeName(t ast.Expr) string {
	if t == nil {
		return ""
	}
	return strings.TrimPrefix(strings.TrimLeft(types.ExprString(t), "*[]"), "client.")
}

// jsonName returns the name in a field's tag, or "" if it has none.
func jsonName(f *ast.Field) string {
	if f.Tag == nil {
		return ""
	}
	name, _, _ := strings.Cut(reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("json"), ",")
	return strings.TrimPrefix(name, "-")
}

func goName(f *ast.Field) string {
	if len(f.Names) == 0 {
		return typeName(f.Type)
	}
	return f.Names[0].Name
}

func oneLine(c *ast.CommentGroup) string { return strings.Join(strings.Fields(c.Text()), " ") }
