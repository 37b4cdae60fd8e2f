package placement

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// The labels of a server's place (location) by which placement always spreads a volume's members. Any other label
// counts only if Request.Apart names it.
const (
	Zone = "zone"
	Rack = "rack"
)

// labelsMax bounds the labels of a place, and the tags of a server or a volume.
const labelsMax = 8

var word = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,31}$`)

// CheckWord validates a tag, a label or a label's value. The parameter what names it in the error.
func CheckWord(what, text string) error {
	if !word.MatchString(text) {
		return fmt.Errorf("%s %q: want 1 to 32 of the characters a-z, A-Z, 0-9, ., _ and -, beginning with a letter or digit", what, text)
	}
	return nil
}

// CheckTags validates the tags of a server or a volume.
func CheckTags(tags []string) error {
	if len(tags) > labelsMax {
		return fmt.Errorf("%d tags, at most %d are allowed", len(tags), labelsMax)
	}
	for _, tag := range tags {
		if err := CheckWord("tag", tag); err != nil {
			return err
		}
	}
	return nil
}

// CheckPlace validates a server's place.
func CheckPlace(place map[string]string) error {
	if len(place) > labelsMax {
		return fmt.Errorf("place has %d labels, at most %d are allowed", len(place), labelsMax)
	}
	for _, label := range slices.Sorted(maps.Keys(place)) {
		if err := CheckWord("place: label", label); err != nil {
			return err
		}
		if err := CheckWord("place: "+label, place[label]); err != nil {
			return err
		}
	}
	return nil
}

// ParsePlace parses a place such as "zone=north,rack=r7".
func ParsePlace(text string) (map[string]string, error) {
	place := map[string]string{}
	for _, pair := range parse.List(text) {
		label, value, ok := strings.Cut(pair, "=")
		if _, twice := place[label]; !ok || twice {
			return nil, fmt.Errorf("place %q: want each label once, as in zone=north,rack=r7", text)
		}
		place[label] = value
	}
	return place, CheckPlace(place)
}
