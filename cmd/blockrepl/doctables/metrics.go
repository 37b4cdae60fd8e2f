package main

import (
	"fmt"
	"go/ast"
	"go/types"
	"io/fs"
	"slices"
	"strings"
)

// updateMetrics lists the calls of operation.Metrics.Gauge and Counter, with their help texts.
func updateMetrics(repository fs.FS, text string) (string, error) {
	var rows []string
	err := fs.WalkDir(repository, "blockrepl", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !isSource(path) {
			return err
		}
		file, err := parse(repository, path)
		if err != nil {
			return err
		}
		for _, call := range callsOf(file, "Gauge", "Counter") {
			if len(call.Args) != 3 {
				continue
			}
			found := metricRows(file, call)
			if len(found) == 0 {
				return fmt.Errorf("%s: the name or help of the metric %s does not come from literals in this file", path, types.ExprString(call.Args[0]))
			}
			rows = append(rows, found...)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	slices.Sort(rows)
	return replaceRows(text, row("metric", "type", "shows"), slices.Compact(rows))
}

// metricRows describes what one call sends. That is several metrics if the name depends on a parameter of the
// surrounding function.
func metricRows(file *ast.File, call *ast.CallExpr) (rows []string) {
	for _, known := range append(argumentsAround(file, call), nil) {
		if name, help := stringOf(call.Args[0], known), stringOf(call.Args[2], known); name != "" && help != "" {
			rows = append(rows, row("`blockrepl_"+name+"`", strings.ToLower(lastName(call.Fun)), help))
		}
	}
	return rows
}

// argumentsAround returns the literal arguments, by parameter, of each call of the function that contains inner.
func argumentsAround(file *ast.File, inner ast.Node) (calls []map[string]string) {
	name, fields := functionAround(file, inner)
	var parameters []*ast.Ident
	for _, field := range fields {
		parameters = append(parameters, field.Names...)
	}
	for _, call := range callsOf(file, name) {
		known := map[string]string{}
		for i := range min(len(parameters), len(call.Args)) {
			known[parameters[i].Name] = stringOf(call.Args[i], nil)
		}
		calls = append(calls, known)
	}
	return calls
}

// functionAround finds the innermost function that contains inner and has a name.
func functionAround(file *ast.File, inner ast.Node) (name string, parameters []*ast.Field) {
	for node := range ast.Preorder(file) {
		if inner.Pos() < node.Pos() || node.End() < inner.End() {
			continue
		}
		switch node := node.(type) {
		case *ast.FuncDecl:
			name, parameters = node.Name.Name, node.Type.Params.List
		case *ast.AssignStmt:
			if literal, ok := node.Rhs[0].(*ast.FuncLit); ok {
				name, parameters = lastName(node.Lhs[0]), literal.Type.Params.List
			}
		}
	}
	return name, parameters
}

func callsOf(file *ast.File, names ...string) (calls []*ast.CallExpr) {
	for node := range ast.Preorder(file) {
		if call, ok := node.(*ast.CallExpr); ok && slices.Contains(names, lastName(call.Fun)) {
			calls = append(calls, call)
		}
	}
	return calls
}
