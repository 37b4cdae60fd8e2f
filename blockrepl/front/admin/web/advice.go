package web

import (
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// piece is a part of the advice for a problem: plain text, or a command.
type piece struct {
	Text, Command string
	Complete      bool // the command has no placeholder such as VOLUME, so the page offers to copy it
}

// piecesOf marks the steps of the advice in its text. Any other command stays plain text, because the advice may warn
// against it.
func piecesOf(advice client.Advice) (pieces []piece) {
	rest := advice.Text
	for _, step := range advice.Steps {
		if before, after, found := strings.Cut(rest, step.String()); found {
			pieces = append(pieces, piece{Text: before}, piece{Command: step.String(), Complete: len(step.Placeholders) == 0})
			rest = after
		}
	}
	return append(pieces, piece{Text: rest})
}

// flagInText matches a flag in the text of an error, with the verb that advises it.
var flagInText = regexp.MustCompile(`(^| )(add )?--([a-z][a-z-]*)`)

// explain words an error for the user of this form. Where the error advises a flag, the result names the form's field
// instead. A clause is left out if the form has no such field. The advised commands stay as they are.
func (f *form) explain(err error) client.Advice {
	if err == nil {
		return finding.None
	}
	steps := finding.StepsOf(err)
	var kept []string
	for i, clause := range strings.Split(err.Error(), "; ") {
		if text, ok := f.withLabels(client.Advice{Text: clause, Steps: steps}); ok {
			kept = append(kept, text)
		} else if i == 0 { // it names the cause
			kept = append(kept, clause)
		}
	}
	return client.Advice{Text: strings.Join(kept, "; "), Steps: steps}
}

// withLabels replaces the flags outside the clause's steps by the labels of their fields, and reports whether it could.
func (f *form) withLabels(clause client.Advice) (text string, ok bool) {
	ok = true
	for _, p := range piecesOf(clause) {
		text += p.Command + flagInText.ReplaceAllStringFunc(p.Text, func(found string) string {
			m := flagInText.FindStringSubmatch(found)
			words := f.Action.wordsFor(m[3], m[2] != "")
			ok = ok && words != "" && !strings.Contains(p.Text, "blockrepl ") // the flag may belong to another command
			return m[1] + words
		})
	}
	return text, ok
}

// wordsFor returns the words that stand for a flag, or for the advice to add it. It returns "" if the form has no such field.
func (a *action) wordsFor(flag string, add bool) string {
	fields := slices.Concat(a.Overrides, a.Fields, a.More)
	switch i := slices.IndexFunc(fields, func(f field) bool { return f.Name == flag }); {
	case i < 0:
		return ""
	case !add:
		return "“" + fields[i].Label + "”"
	case i < len(a.Overrides):
		return "check “" + fields[i].Label + "”"
	default:
		return "set “" + fields[i].Label + "” to"
	}
}
