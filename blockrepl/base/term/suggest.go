package term

import (
	"fmt"

	"github.com/xrash/smetrics"
)

// DidYouMean returns ` (did you mean "x"?)` for the closest of names, or "".
func DidYouMean(word string, names []string) string {
	if near := Nearest(word, names); near != "" {
		return fmt.Sprintf(" (did you mean %q?)", near)
	}
	return ""
}

// Nearest returns the name closest to word by edit distance, or "" if none is close enough to be a typo.
func Nearest(word string, names []string) string {
	best := ""
	bestDistance := max(2, len(word)/2) + 1
	for _, name := range names {
		if d := EditDistance(word, name); d < bestDistance && d < max(len(word), len(name)) {
			best = name
			bestDistance = d
		}
	}
	return best
}

// EditDistance counts inserted, dropped and changed bytes (Levenshtein).
func EditDistance(a, b string) int { return smetrics.WagnerFischer(a, b, 1, 1, 1) }
