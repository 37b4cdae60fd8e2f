package config

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// Comes from: Parse. Does: finds settings that a file has twice, in different case. Goes to: the refusal of the file.
//
// The decoder ignores case, and visits the keys in random order. It merges [hook] with [Hook], but of [[disk]] and
// [[Disk]], or id and ID, it keeps either one.

// keyedValue is a decoded TOML value, with its key in the upper or lower case that the file uses.
type keyedValue struct {
	key   toml.Key
	value any
}

// clashes returns the pairs of TOML keys that differ only in case, and of which the decoder would drop one. same holds
// all spellings of one key, with their values. clashes also searches the keys nested in those values.
func clashes(same ...keyedValue) (pairs [][2]toml.Key) {
	inner := map[string][]keyedValue{}
	for _, s := range same {
		section, isTable := s.value.(map[string]any)
		if !isTable && !reflect.DeepEqual(s.value, same[0].value) {
			return [][2]toml.Key{{same[0].key, s.key}}
		}
		for _, name := range slices.Sorted(maps.Keys(section)) {
			setting := strings.ToLower(name)
			if len(s.key) == 1 && strings.EqualFold(s.key[0], "place") {
				setting = name // the labels below place are case-sensitive
			}
			inner[setting] = append(inner[setting], keyedValue{append(slices.Clip(s.key), name), section[name]})
		}
	}
	for _, setting := range slices.Sorted(maps.Keys(inner)) {
		pairs = append(pairs, clashes(inner[setting]...)...)
	}
	for _, item := range items(same[0].value) {
		pairs = append(pairs, clashes(keyedValue{same[0].key, item})...)
	}
	return pairs
}

// items returns the elements of an array, or of an array of tables.
func items(value any) []any {
	list, _ := value.([]any)
	sections, _ := value.([]map[string]any)
	for _, section := range sections {
		list = append(list, section)
	}
	return list
}
