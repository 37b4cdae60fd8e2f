package mutants

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// One build covers all rules. Each mutated function gets a broken copy, and first checks which rule this
// process breaks:
//
//	func (r *Replica) ackable() record.Seq { switch brokenRule { case "ack before sync": return r.ackable__1() }
//		return r.durable
//	}
//	func (r *Replica) ackable__1() record.Seq { return r.last.Seq }

const (
	repository = "../../.." // from here
	// variable names the broken rule to a process of that build.
	variable = "BLOCKREPL_MUTANT"
)

// source is a file of the product.
type source struct {
	path  string // absolute
	text  string
	set   *token.FileSet
	file  *ast.File
	funcs map[*ast.FuncDecl][]broken
}

// broken is a function with a rule broken.
type broken struct {
	rule  string
	swaps []swap
}

// swap puts text in the place of the bytes [lo, hi) of a file.
type swap struct {
	lo, hi int
	text   string
}

// sources are the files of the product that were read, by path.
type sources map[string]*source

// under returns the files at or below a repository path.
func (all sources) under(path string) ([]*source, error) {
	root, err := filepath.Abs(filepath.Join(repository, path))
	if err != nil {
		return nil, err
	}
	var list []*source
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == "sim" || d.Name() == "testdata"):
			return fs.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") && path != root:
			return nil
		}
		s := all[path]
		if s == nil {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			s = &source{path: path, text: string(text), set: token.NewFileSet(), funcs: map[*ast.FuncDecl][]broken{}}
			all[path] = s
		}
		list = append(list, s)
		return nil
	})
	return list, err
}

// mutate records a rule's edits. Its error explains how to fix an outdated mutation.
func (all sources) mutate(r *area, m *mutation) error {
	files, err := all.under(r.path)
	if err != nil {
		return err
	}
	for _, e := range m.edits {
		var at *source
		places := 0
		for _, s := range files {
			if n := strings.Count(s.text, e.code); n > 0 {
				at, places = s, places+n
			}
		}
		switch {
		case places == 0:
			return fmt.Errorf("%s no longer holds this code:\n\t%s\nIf you changed it, write in the mutation what it says now; if the rule is gone, remove the mutation", r.path, e.code)
		case places > 1:
			return fmt.Errorf("%s holds this code %d times:\n\t%s\nAdd to it in the mutation what stands beside the place that is meant", r.path, places, e.code)
		}
		if err := at.note(m.rule, e.code, e.broken); err != nil {
			return err
		}
	}
	return nil
}

func (s *source) note(rule, code, instead string) (err error) {
	if s.file == nil {
		if s.file, err = parser.ParseFile(s.set, s.path, s.text, parser.SkipObjectResolution); err != nil {
			return err
		}
	}
	// Replace only the differing part, so that the function can still be renamed.
	w := swap{lo: strings.Index(s.text, code), text: instead}
	w.hi = w.lo + len(code)
	for w.lo < w.hi && w.text != "" && s.text[w.lo] == w.text[0] {
		w.lo, w.text = w.lo+1, w.text[1:]
	}
	for w.lo < w.hi && w.text != "" && s.text[w.hi-1] == w.text[len(w.text)-1] {
		w.hi, w.text = w.hi-1, w.text[:len(w.text)-1]
	}
	for _, d := range s.file.Decls {
		f, ok := d.(*ast.FuncDecl)
		if !ok || f.Body == nil || w.lo < s.offset(f.Pos()) || w.hi > s.offset(f.End()) {
			continue
		}
		list := s.funcs[f]
		if n := len(list); n > 0 && list[n-1].rule == rule {
			list[n-1].swaps = append(list[n-1].swaps, w)
		} else {
			list = append(list, broken{rule, []swap{w}})
		}
		s.funcs[f] = list
		return nil
	}
	return fmt.Errorf("%s: this code is in no function, and only functions can be broken:\n\t%s", s.path, code)
}

func (s *source) offset(p token.Pos) int { return s.set.Position(p).Offset }

// mutated is the text of the file with the broken functions in it.
func (s *source) mutated() string {
	var swaps []swap
	var copies strings.Builder
	for _, d := range s.file.Decls {
		f, ok := d.(*ast.FuncDecl)
		if !ok || s.funcs[f] == nil {
			continue
		}
		call, named := s.call(f)
		swaps = append(swaps, named...)
		look := " switch brokenRule {"
		begin, name := s.offset(f.Pos()), s.offset(f.Name.End())
		for i, b := range s.funcs[f] {
			suffix := fmt.Sprintf("__%d", i+1)
			if f.Type.Results != nil {
				look += fmt.Sprintf(" case %q: return "+call+";", b.rule, suffix)
			} else {
				look += fmt.Sprintf(" case %q: "+call+"; return;", b.rule, suffix)
			}
			changed := replace(s.text[:s.offset(f.End())], begin, slices.Concat(b.swaps, []swap{{name, name, suffix}}))
			fmt.Fprintf(&copies, "\n//line %s:%d\n%s\n", s.path, s.set.Position(f.Pos()).Line, changed)
		}
		body := s.offset(f.Body.Lbrace) + 1
		swaps = append(swaps, swap{body, body, look + " };"})
	}
	return replace(s.text, 0, swaps) + copies.String()
}

// call is the format of a call of f with its own parameters; %s follows the name. Those
// parameters that have no name get one.
func (s *source) call(f *ast.FuncDecl) (format string, named []swap) {
	name := func(field *ast.Field) (names []string) {
		for _, n := range field.Names {
			if n.Name == "_" {
				named = append(named, swap{s.offset(n.Pos()), s.offset(n.End()), fmt.Sprintf("unnamed%d", len(named))})
				names = append(names, named[len(named)-1].text)
				continue
			}
			names = append(names, n.Name)
		}
		if names == nil {
			names = []string{fmt.Sprintf("unnamed%d", len(named))}
			named = append(named, swap{s.offset(field.Type.Pos()), s.offset(field.Type.Pos()), names[0] + " "})
		}
		return names
	}
	format = f.Name.Name + "%s("
	if f.Recv != nil {
		format = name(f.Recv.List[0])[0] + "." + format
	}
	for _, p := range f.Type.Params.List {
		format += strings.Join(name(p), ", ")
		if _, ok := p.Type.(*ast.Ellipsis); ok {
			format += "..."
		}
		format += ", "
	}
	return format + ")", named
}

// replace returns text[from:] with the swaps applied.
func replace(text string, from int, swaps []swap) string {
	slices.SortFunc(swaps, func(a, b swap) int { return cmp.Compare(a.lo, b.lo) })
	var out strings.Builder
	for _, w := range swaps {
		out.WriteString(text[from:w.lo] + w.text)
		from = w.hi
	}
	return out.String() + text[from:]
}

// lookup is the file of each package that knows which rule is broken.
func lookup(name string) string {
	return fmt.Sprintf("package %s\n\nimport \"os\"\n\nvar brokenRule = os.Getenv(%q)\n", name, variable)
}

// overlay writes the mutated files to dir and returns the file to pass to go's -overlay flag.
func (all sources) overlay(dir string) (string, error) {
	var list struct{ Replace map[string]string }
	list.Replace = map[string]string{}
	written := 0
	put := func(path, text string) error {
		written++
		to := filepath.Join(dir, fmt.Sprintf("%d.go", written))
		list.Replace[path] = to
		return os.WriteFile(to, []byte(text), 0o644)
	}
	for _, s := range all {
		if len(s.funcs) == 0 {
			continue
		}
		look := filepath.Join(filepath.Dir(s.path), "broken_rule.go")
		if err := cmp.Or(put(s.path, s.mutated()), put(look, lookup(s.file.Name.Name))); err != nil {
			return "", err
		}
	}
	b, err := json.Marshal(list)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, b, 0o644)
}
