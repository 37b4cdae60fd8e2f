package client

import (
	"maps"
	"slices"
	"strings"
)

// flags returns the query with the flags that are on, such as "?disconnect&dry_run", or "".
func flags(all map[string]bool) string {
	on := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return !all[name] })
	if len(on) == 0 {
		return ""
	}
	return "?" + strings.Join(on, "&")
}
