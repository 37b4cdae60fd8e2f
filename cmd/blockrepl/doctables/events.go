package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// eventComment splits the comment of a client.EventKind into its meaning, and the keys in its final parentheses.
var eventComment = regexp.MustCompile(`^(?:Event\w+: )?(.+?)(?: \(([^()]*)\))?\.?$`)

func updateEvents(repository fs.FS, text string) (string, error) {
	specs, err := constants(repository, "blockrepl/client")
	if err != nil {
		return "", err
	}
	var rows []string
	for _, spec := range specs {
		if lastName(spec.Type) != "EventKind" {
			continue
		}
		words := strings.Fields(cmp.Or(spec.Comment, spec.Doc).Text())
		m := eventComment.FindStringSubmatch(strings.Join(words, " "))
		if m == nil {
			return "", fmt.Errorf("client.%s has no comment", spec.Names[0])
		}
		rows = append(rows, row("`"+stringOf(spec.Values[0], nil)+"`", m[1], m[2]))
	}
	return replaceRows(text, row("kind", "what", "`args`"), rows)
}
