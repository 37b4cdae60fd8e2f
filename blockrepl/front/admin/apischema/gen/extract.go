package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Comes from: source.go. Does: turns comments and constants into descriptions and enums. Goes to: main.go.

type comment struct {
	Text     string   `json:"text"`
	Enum     []string `json:"enum,omitempty"`
	Required bool     `json:"required,omitempty"`
}

var (
	identifier  = regexp.MustCompile(`\w+`)
	untypedEnum = regexp.MustCompile(`(?:: )?one of the (\w+) constants`)
	// spelledWord also matches the context in which a field's name is an ordinary word, so that it stays as it is.
	spelledWord = regexp.MustCompile(`Servers (of|before) |(the|'s|each) (UUID|URL|CA|QEMU)\b|\w+(\.\w+)?`)
)

// extract describes the exported structs that have JSON fields.
func extract(files []*ast.File, constants []constant) (all map[string]comment, err error) {
	all = map[string]comment{}
	for _, file := range files {
		for spec, doc := range specs[*ast.TypeSpec](file, token.TYPE) {
			body, ok := spec.Type.(*ast.StructType)
			if !ok || !spec.Name.IsExported() {
				continue
			}
			fields := slices.DeleteFunc(slices.Clone(body.Fields.List), func(f *ast.Field) bool { return jsonName(f) == "" })
			key := file.Name.Name + "." + spec.Name.Name
			spell := speller(fields, constants)
			for i, text := range commentsOf(fields) {
				name := key + "." + goName(fields[i])
				if text == "" {
					err = errors.Join(err, fmt.Errorf("%s has no comment", name))
				}
				all[name] = describeField(text, typeName(fields[i].Type), constants, spell)
				all[key] = comment{Text: spell(oneLine(cmp.Or(spec.Doc, doc)))}
			}
		}
	}
	return all, err
}

// commentsOf returns the comment of each field, or "".
func commentsOf(fields []*ast.Field) (texts []string) {
	above := ""
	for _, f := range fields {
		above = cmp.Or(oneLine(f.Doc), above)
		text := sentence(oneLine(f.Comment))
		named := slices.Contains(identifier.FindAllString(above, -1), goName(f))
		if named && (text == "" || f.Doc != nil) || text == "" && f.Doc != nil {
			text = strings.TrimSpace(text + " " + above)
		}
		texts = append(texts, text)
	}
	return texts
}

func describeField(text, ofType string, constants []constant, spell func(string) string) (c comment) {
	text, c.Required = strings.CutPrefix(text, "required: ")
	prefix := ""
	if found := untypedEnum.FindStringSubmatch(text); found != nil {
		text = strings.Replace(text, found[0], "", 1)
		ofType = ""
		prefix = found[1]
	}
	c.Text = capitalize(spell(text))
	if ofType == "Addr" { // its constants are defaults
		return c
	}
	for _, k := range constants {
		if k.typeName != ofType || !strings.HasPrefix(k.name, prefix) || slices.Contains(c.Enum, k.value) {
			continue
		}
		c.Enum = append(c.Enum, k.value)
		if k.comment != "" {
			c.Text += fmt.Sprintf("\n* %q: %s", k.value, spell(k.comment))
		}
	}
	return c
}

// speller returns a function that replaces the Go names in a text by what a reader finds in the JSON.
func speller(fields []*ast.Field, constants []constant) func(string) string {
	names := map[string]string{"nil": "unset"}
	for _, k := range constants {
		if k.name[1:] != strings.ToLower(k.name[1:]) { // a single word may just begin a sentence
			names[k.name] = strconv.Quote(k.value)
		}
	}
	for _, f := range fields {
		names[goName(f)] = "`" + jsonName(f) + "`"
	}
	return func(text string) string {
		return spelledWord.ReplaceAllStringFunc(text, func(word string) string { return cmp.Or(names[word], word) })
	}
}

func sentence(text string) string {
	if text == "" || strings.HasSuffix(text, ".") {
		return text
	}
	return text + "."
}

// plainStart matches a first word that is neither a name such as iSCSI nor the first of a list of values.
var plainStart = regexp.MustCompile(`^[a-z]+ `)

func capitalize(text string) string {
	return plainStart.ReplaceAllStringFunc(text, func(word string) string { return strings.ToUpper(word[:1]) + word[1:] })
}
