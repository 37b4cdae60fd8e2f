package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"testing"
)

// checkConditions refuses an if or a switch that begins with a side effect: a reader takes it for a part of the question.
func checkConditions(t *testing.T, path string, text []byte) {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		var first ast.Stmt
		switch s := node.(type) {
		case *ast.IfStmt:
			first = s.Init
		case *ast.SwitchStmt:
			first = s.Init
		}
		if first != nil && !isPlainStart(first) {
			t.Errorf("%s: the condition begins with a side effect; write that as a statement before it", files.Position(first.Pos()))
		}
	}
}

// isPlainStart accepts a declaration, and Go's idiom `if n, err = f(); err != nil`.
func isPlainStart(s ast.Stmt) bool {
	a, ok := s.(*ast.AssignStmt)
	if !ok {
		return false
	}
	last, _ := a.Lhs[len(a.Lhs)-1].(*ast.Ident)
	return a.Tok == token.DEFINE || last != nil && last.Name == "err"
}
