package term

import (
	"fmt"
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
	best, bestDistance := "", max(2, len(word)/2)+1
	for _, name := range names {
		if d := EditDistance(word, name); d < bestDistance && d < max(len(word), len(name)) {
			best, bestDistance = name, d
		}
	}
	return best
}

// EditDistance counts inserted, dropped and changed bytes (Levenshtein).
func EditDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			diagonal, row[j+1] = row[j+1], min(row[j+1]+1, row[j]+1, diagonal+cost)
		}
	}
	return row[len(b)]
}
