// Package finding makes the values that tell the operator what is wrong and what to do, and renders the texts Reason and
// Next of volumes and servers from them. Package concern collects the findings of a whole status. Both are pure.
//
//	kinds.go   the kinds, with their severities and headings
//	advice.go  advice, built from operations and their arguments
//	volume.go  the findings of a volume
//	server.go  the findings of a server
package finding

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// List holds findings in the order in which the operator reads them.
type List []client.Finding

// None is the advice of a finding about which the operator need do nothing.
var None client.Advice

// New returns a finding without a subject. It gets one when it is stored in a volume or a server, or from About.
func New(kind client.FindingKind, text string, next client.Advice) client.Finding {
	return client.Finding{Kind: kind, Severity: Describe(kind).Severity, Text: text, Next: next}
}

// About returns f with a subject.
func About(f client.Finding, of client.SubjectType, names ...string) client.Finding {
	f.Subject = client.Subject{Type: of, Names: names}
	return f
}

// Where returns a new list of the findings that keep selects.
func (l List) Where(keep func(client.Finding) bool) List {
	return slices.DeleteFunc(slices.Clone(l), func(f client.Finding) bool { return !keep(f) })
}

// Only returns the findings of the given kinds.
func (l List) Only(kinds ...client.FindingKind) List {
	return l.Where(func(f client.Finding) bool { return slices.Contains(kinds, f.Kind) })
}

// Local returns the findings about one server's own disks and clients.
func (l List) Local() List { return l.Where(func(f client.Finding) bool { return f.Local }) }

// Has reports whether the list has a finding of that kind.
func (l List) Has(kind client.FindingKind) bool {
	return slices.ContainsFunc(l, func(f client.Finding) bool { return f.Kind == kind })
}

var severities = []client.Severity{client.SeverityHint, client.SeverityNotice, client.SeverityWarning, client.SeverityError, client.SeverityCritical}

// Reaches reports whether a finding has at least that severity.
func (l List) Reaches(least client.Severity) bool {
	return slices.ContainsFunc(l, func(f client.Finding) bool {
		return slices.Index(severities, f.Severity) >= slices.Index(severities, least)
	})
}

// Reason renders the findings as one line.
func (l List) Reason() string {
	var texts []string
	for i := range l {
		if l[i].Text != "" {
			texts = append(texts, l[i].Text)
		}
	}
	return strings.Join(texts, "; ")
}

// Next returns the first advice in the list.
func (l List) Next() client.Advice {
	for i := range l {
		if l[i].Next.Text != "" {
			return l[i].Next
		}
	}
	return None
}

// WithoutAdvice returns a copy without advice, for a caller that adds a finding whose advice overrules it.
func (l List) WithoutAdvice() List {
	l = slices.Clone(l)
	for i := range l {
		l[i].Next = None
	}
	return l
}

// Summary returns the end of a one-line summary, such as "; the archive is late", or "".
func (l List) Summary() (text string) {
	for _, d := range Kinds {
		if d.Summary != "" && l.Has(d.Kind) {
			text += "; " + d.Summary
		}
	}
	return text
}
