package wording

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// AuditPlace returns the server that received the command, as CLUSTER/SERVER for that of another cluster.
func AuditPlace(e client.AuditEntry) string { return strings.TrimPrefix(e.Cluster+"/"+e.Server, "/") }

// AuditSummary returns the command, its volumes and its arguments in one line.
func AuditSummary(e client.AuditEntry) string {
	words := []string{e.Command}
	for _, v := range e.Volumes {
		words = append(words, cmp.Or(v.Name, v.UUID))
	}
	for _, name := range slices.Sorted(maps.Keys(e.Args)) {
		value := e.Args[name]
		if value == "" || strings.Contains(value, " ") {
			value = strconv.Quote(value)
		}
		words = append(words, name+"="+value)
	}
	return strings.Join(words, " ")
}
