package access

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// PatternsMax bounds the length of Patterns.
const PatternsMax = 32

// Patterns is a set of volume names. Each element is a name in which * stands for any characters and ? for one. Empty
// Patterns match no name.
type Patterns []string

// ParsePatterns parses patterns that are separated by commas or spaces.
func ParsePatterns(text string) (Patterns, error) {
	p := Patterns(parse.List(text))
	if strings.Contains(","+strings.Join(strings.Fields(text), "")+",", ",,") {
		p = append(p, "") // for Check to refuse, because a script's unset variable may have left the gap
	}
	if err := p.Check(); err != nil {
		return nil, err
	}
	return p, nil
}

// Check returns an error if a pattern is malformed, or if there are too many.
func (p Patterns) Check() error {
	for _, pattern := range p {
		if !client.ValidName(strings.NewReplacer("*", "x", "?", "x").Replace(pattern)) {
			return fmt.Errorf("%q is not a pattern: want a volume's name, with * for any characters and ? for one", pattern)
		}
	}
	if len(p) > PatternsMax {
		return fmt.Errorf("%d patterns: at most %d are allowed", len(p), PatternsMax)
	}
	return nil
}

// String returns the text that ParsePatterns reads.
func (p Patterns) String() string { return strings.Join(p, ",") }

// Allows reports whether name is a valid name that a pattern matches as it is. The patterns must have passed Check.
func (p Patterns) Allows(name string) bool {
	return client.ValidName(name) && slices.ContainsFunc(p, func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // Check admits no malformed pattern
		return ok
	})
}

// Owns reports whether a volume of that name belongs to a project with these patterns. It goes by BaseName.
func (p Patterns) Owns(name string) bool { return p.Allows(BaseName(name)) }

// BaseName returns the name that decides a volume's project. NAME.partial, which stands in for an unfinished volume,
// and NAME~UUID, which tells namesakes apart, belong with NAME.
func BaseName(name string) string {
	name, _, _ = strings.Cut(name, "~")
	for strings.HasSuffix(name, client.PartialSuffix) {
		name = strings.TrimSuffix(name, client.PartialSuffix)
	}
	return name
}

// Overlap reports whether some text matches both p and other, and returns such a text as an example. It errs on the
// safe side: the text may be too long for a volume's name, or begin with a dot.
func (p Patterns) Overlap(other Patterns) (example string, ok bool) {
	for _, a := range p {
		for _, b := range other {
			search := overlapSearch{a: a, b: b, failed: make([]bool, (len(a)+1)*(len(b)+1))}
			example, ok = search.from(0, 0)
			if !ok {
				continue
			}
			if example == "" { // both patterns consist of stars
				example = "x"
			}
			return example, true
		}
	}
	return "", false
}

// overlapSearch looks for a text that two patterns match. It visits each pair of positions at most once.
type overlapSearch struct {
	a, b   string
	failed []bool // by pair of positions
}

// from returns a text that both a[i:] and b[j:] match.
func (s *overlapSearch) from(i, j int) (text string, ok bool) {
	if i == len(s.a) || j == len(s.b) {
		return "", strings.Trim(s.a[i:]+s.b[j:], "*") == ""
	}
	failed := &s.failed[i*(len(s.b)+1)+j]
	if *failed {
		return "", false
	}
	x := s.a[i]
	y := s.b[j]
	switch {
	case x == '*' || y == '*':
		// Either the star ends here, or it takes the other pattern's next character.
		text, ok = s.from(i+1, j)
		if ok {
			return sample(x) + text, true
		}
		text, ok = s.from(i, j+1)
		if ok {
			return sample(y) + text, true
		}
	case x == y || x == '?' || y == '?':
		if x == '?' {
			x = y
		}
		text, ok = s.from(i+1, j+1)
		if ok {
			return sample(x) + text, true
		}
	}
	*failed = true
	return "", false
}

// sample returns the shortest text that one character of a pattern matches.
func sample(c byte) string {
	switch c {
	case '*':
		return ""
	case '?':
		return "x"
	}
	return string(c)
}
