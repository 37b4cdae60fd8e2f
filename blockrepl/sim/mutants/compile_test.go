package mutants

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// compile type-checks the mutated packages. With their imports already compiled that takes a second, where a
// build takes a minute.
func (all sources) compile() error {
	dirs := map[string]bool{}
	args := []string{"list", "-export", "-deps", "-json=Dir,ImportPath,Export,GoFiles"}
	for _, s := range all {
		if dir := filepath.Dir(s.path); len(s.funcs) > 0 && !dirs[dir] {
			dirs[dir] = true
			args = append(args, dir)
		}
	}
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = repository, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	type goPackage struct {
		Dir, ImportPath, Export string
		GoFiles                 []string
	}
	var broken []goPackage
	exports := map[string]string{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p goPackage
		if err := d.Decode(&p); err != nil {
			return err
		}
		exports[p.ImportPath] = p.Export
		if dirs[p.Dir] {
			broken = append(broken, p)
		}
	}
	set := token.NewFileSet()
	imports := importer.ForCompiler(set, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	var errs []error
	for _, p := range broken {
		texts := map[string]any{"broken_rule.go": lookup(p.ImportPath[strings.LastIndex(p.ImportPath, "/")+1:])}
		for _, name := range p.GoFiles {
			texts[name] = nil // as it is on the disk
			if s := all[filepath.Join(p.Dir, name)]; s != nil && len(s.funcs) > 0 {
				texts[name] = s.mutated()
			}
		}
		var files []*ast.File
		for name, text := range texts {
			f, err := parser.ParseFile(set, filepath.Join(p.Dir, name), text, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			files = append(files, f)
		}
		conf := types.Config{Importer: imports, Error: func(err error) { errs = append(errs, err) }}
		conf.Check(p.ImportPath, set, files, nil) // its error is the first of those
	}
	return errors.Join(errs...)
}
