package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Following one of these hints literally destroyed a mounted file system.
func TestNoTextDetachesADeviceThatMayBeInUse(t *testing.T) {
	forced := regexp.MustCompile(`(nbd-client|qemu-nbd) +(-d|--disconnect)\b|umount +(-l|-f|--lazy|--force)\b|dmsetup +remove|wipefs`)
	looked := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (strings.HasPrefix(d.Name(), ".") && path != "../.." || d.Name() == "testdata" || d.Name() == "bin"):
			return filepath.SkipDir
		case d.IsDir(), strings.HasSuffix(path, "_test.go"):
			return nil
		case !regexp.MustCompile(`\.(go|md|service|html|js|toml|yml|sh|rules)$`).MatchString(path):
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		looked++
		for i, line := range strings.Split(string(text), "\n") {
			if forced.MatchString(line) {
				t.Errorf("%s:%d: %s", path, i+1, line)
			}
		}
		return nil
	})
	if err != nil || looked < 100 {
		t.Error(fmt.Errorf("looked at %d files: %w", looked, err))
	}
}

// A message that suggests a destructive command must state when it is safe.
func TestDestructiveAdviceStatesItsCondition(t *testing.T) {
	gives := regexp.MustCompile(`add --(accept-loss|force)|with --repair|: blockrepl (journal|bookmark) remove`)
	when := regexp.MustCompile(`\b(if|give up)\b`)
	looked := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.KeyValueExpr: // help texts explain this at length
				key, ok := n.Key.(*ast.Ident)
				return !ok || key.Name != "Description" && key.Name != "UsageText" && key.Name != "Usage"
			case *ast.BasicLit:
				if looked++; n.Kind == token.STRING && gives.MatchString(n.Value) && !when.MatchString(n.Value) {
					t.Errorf("%s: %s", path, n.Value)
				}
			}
			return true
		})
		return nil
	})
	if err != nil || looked < 1000 {
		t.Errorf("looked at %d texts: %v", looked, err)
	}
}
