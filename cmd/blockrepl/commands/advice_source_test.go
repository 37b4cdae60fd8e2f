package commands

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// adviceInSource returns the steps that the servers' code can advise, by position. built has those from finding.Run, and
// quoted those within texts, whose last arguments may be appended elsewhere. An x stands for each computed value.
func adviceInSource(t *testing.T) (built, quoted map[string][]client.AdviceStep) {
	t.Helper()
	built, quoted = map[string][]client.AdviceStep{}, map[string][]client.AdviceStep{}
	files := token.NewFileSet()
	visit := func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if isCall(n, "finding", "Run") && !n.Ellipsis.IsValid() {
				var words []string
				for _, arg := range n.Args {
					words = append(words, sampleText(arg))
				}
				built[files.Position(n.Pos()).String()] = finding.Run(words[0], words[1:]...).Steps
			}
		case *ast.BasicLit:
			if text := sampleText(n); advises.MatchString(text) {
				quoted[files.Position(n.Pos()).String()] = stepsInProse(text)
			}
		}
		return true
	}
	root := filepath.Join(repository, "blockrepl")
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if path == filepath.Join(root, "sim") {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err == nil {
			ast.Inspect(file, visit)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return built, quoted
}

var (
	// A text that only begins with the program's name may be a client's identity, or the context of a hash.
	advises    = regexp.MustCompile("(: |see |then |[(`])blockrepl [a-z]{2}|^blockrepl (status|(backup|cert|disk|project|server|share|snapshot|volume) [a-z]{2})")
	formatVerb = regexp.MustCompile(`%[.\d\[\]]*[a-z]`)
)

func isCall(call *ast.CallExpr, pkg, name string) bool {
	f, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	id, ok := f.X.(*ast.Ident)
	return ok && id.Name == pkg && f.Sel.Name == name
}

// sampleText returns a value that a string expression could have.
func sampleText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // a number has no text
		return formatVerb.ReplaceAllString(text, "x")
	case *ast.BinaryExpr:
		return sampleText(e.X) + sampleText(e.Y)
	case *ast.CallExpr:
		if isCall(e, "fmt", "Sprintf") {
			return sampleText(e.Args[0])
		}
	}
	return "x"
}

// shellWord matches a word of a command within a sentence. Punctuation ends it, unless it is quoted or within a list.
const shellWord = `(?:'[^']*'|\\'|,\w|[^\s;,()'` + "`" + `])+`

var commandInProse = regexp.MustCompile(`blockrepl ((?:[a-z]+)(?: ` + shellWord + `)*)`)

// stepsInProse returns the commands that a text spells out.
func stepsInProse(text string) (steps []client.AdviceStep) {
	for _, m := range commandInProse.FindAllStringSubmatch(text, -1) {
		words := strings.Fields(m[1])
		if words[0] == "on" || words[0] == "there" { // as in "upgrade blockrepl on server a"
			continue
		}
		_, path := descend(tree(), words)
		n := max(1, len(path))
		steps = append(steps, client.AdviceStep{Operation: strings.Join(words[:n], " "), Arguments: words[n:]})
	}
	return steps
}
