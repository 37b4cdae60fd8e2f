package web

import (
	"fmt"
	"html/template"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

var funcs = template.FuncMap{
	"adviceOf": overview.NextOf,
	"bytes":    units.Bytes,
	"reached":  func(l *client.LimitStatus) string { return units.Limits(l.Reached()) },
	"options":  optionsOf,
	"free":     freeOf,
	"span":     span,
	"count":    count,
	"pieces":   piecesOf,
	"join":     join,
	"percent":  percent,
	"quotas":   func(p client.Project) []client.QuotaUse { return p.Quota.Beside(p.Use) },
	"filled":   filled,
	"rounded":  func(n float64) int64 { return int64(n + 0.5) },
	"milli":    func(n float64) string { return strconv.FormatFloat(n, 'f', 1, 64) + " ms" },
	"utc":      func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
	"iso":      func(t time.Time) string { return t.UTC().Format(time.RFC3339) },

	"auditPlace":   wording.AuditPlace,
	"auditSummary": wording.AuditSummary,
	"cordonText":   wording.CordonText,
}

// optionsOf returns the name and value of each option that `volume set` changes.
func optionsOf(st *client.VolumeStatus) (list [][2]string) {
	values := option.OfStatus(st)
	for _, name := range option.Names(option.Settable) {
		list = append(list, [2]string{name, values[name]})
	}
	return list
}

// span formats seconds like an uptime, without a trailing zero unit.
func span(seconds int64) string {
	text, _, _ := strings.Cut(units.Uptime(seconds), " 0")
	return text
}

func count(n int, noun string) string { return term.Count(uint64(n), noun) }

// join lists names in natural order.
func join(names []string) string {
	return strings.Join(slices.SortedFunc(slices.Values(names), client.ByNumber), ", ")
}

// filled returns the value of a quota's meter. Only an exceeded quota gets a value in the meter's red range, above 0.999.
func filled(q client.QuotaUse) string {
	if q.IsExceeded() {
		return "1"
	}
	return fmt.Sprintf("%.3f", min(0.998, float64(q.Used)/float64(q.Limit)))
}

func percent(part, whole int64) string {
	return fmt.Sprintf("%.1f%%", 100*float64(part)/float64(max(whole, 1)))
}

// shellJoin quotes words for a POSIX shell.
func shellJoin(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = units.ShellWord(word)
	}
	return strings.Join(quoted, " ")
}
