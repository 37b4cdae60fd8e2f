package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"io/fs"
	"regexp"
	"strconv"
	"time"
)

// markedLimit matches a figure that names its constant, as in "<!-- blockrepl/base/units.VolumeMax -->64 TiB". The word
// after the figure is its unit, if unitSizes has that word.
var markedLimit = regexp.MustCompile(`(<!-- ([\w/]+)\.(\w+) -->)\d*( \w+)?`)

var unitSizes = map[string]int64{
	" KiB": 1 << 10, " MiB": 1 << 20, " GiB": 1 << 30, " TiB": 1 << 40,
	" minutes": int64(time.Minute), " days": int64(24 * time.Hour),
}

// importedConstants are the constants of other packages that a limit may use.
var importedConstants = map[string]time.Duration{"time.Minute": time.Minute, "time.Hour": time.Hour, "units.Day": 24 * time.Hour}

func updateLimits(repository fs.FS, text string) (string, error) {
	var errs []error
	text = markedLimit.ReplaceAllStringFunc(text, func(old string) string {
		m := markedLimit.FindStringSubmatch(old)
		mark, dir, name, unit := m[1], m[2], m[3], m[4]
		specs, errRead := constants(repository, dir)
		value, errValue := integerOf(ast.NewIdent(name), specs)
		size := max(1, unitSizes[unit])
		if err := errors.Join(errRead, errValue); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", dir, err))
		} else if value%size != 0 {
			errs = append(errs, fmt.Errorf("%s.%s is no whole number of%s", dir, name, unit))
		}
		return mark + strconv.FormatInt(value/size, 10) + unit
	})
	return text, errors.Join(errs...)
}

// integerOf evaluates products and shifts of literals, and of the constants in specs.
func integerOf(e ast.Expr, specs []*ast.ValueSpec) (int64, error) {
	switch e := e.(type) {
	case *ast.BasicLit:
		return strconv.ParseInt(e.Value, 0, 64)
	case *ast.SelectorExpr:
		if value, ok := importedConstants[types.ExprString(e)]; ok {
			return int64(value), nil
		}
	case *ast.Ident:
		for _, spec := range specs {
			for i, value := range spec.Values {
				if spec.Names[i].Name == e.Name {
					return integerOf(value, specs)
				}
			}
		}
	case *ast.BinaryExpr:
		x, errX := integerOf(e.X, specs)
		y, errY := integerOf(e.Y, specs)
		switch e.Op {
		case token.MUL:
			return x * y, errors.Join(errX, errY)
		case token.SHL:
			return x << y, errors.Join(errX, errY)
		}
	}
	return 0, fmt.Errorf("%s is no known constant, product or shift", types.ExprString(e))
}
