// Package plain makes foreign text safe to print. It replaces each character that is not printable, such as a line
// break or the start of a terminal's escape sequence, by its escape in Go's notation. Printable text stays as it is.
package plain

import (
	"reflect"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Is reports whether all of text is printable.
func Is(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// Text returns text with its unprintable characters and invalid bytes escaped.
func Text(text string) string {
	if Is(text) {
		return text
	}
	var b strings.Builder
	for text != "" {
		_, size := utf8.DecodeRuneInString(text)
		character := text[:size]
		if !Is(character) {
			character = strings.Trim(strconv.Quote(character), `"`)
		}
		b.WriteString(character)
		text = text[size:]
	}
	return b.String()
}

// Error returns an error whose message is one printable line, and which wraps err. It returns err itself if that is
// nil or printable.
func Error(err error) error {
	if err == nil || Is(err.Error()) {
		return err
	}
	return escaped{err}
}

type escaped struct{ cause error }

// Error joins the lines with spaces, because a proxy may answer with a whole HTML page.
func (e escaped) Error() string { return Text(strings.Join(strings.Fields(e.cause.Error()), " ")) }
func (e escaped) Unwrap() error { return e.cause }

// Clean applies Text to every string in the value that pointer points to, including the keys of maps. It is meant for a
// value that was just decoded: it skips unexported fields, and the value must have no cycle.
func Clean(pointer any) { clean(reflect.ValueOf(pointer)) }

func clean(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(Text(v.String()))
	case reflect.Pointer:
		clean(v.Elem())
	case reflect.Interface:
		if !v.IsNil() {
			v.Set(cleanCopy(v.Elem()))
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() || field.Anonymous && value.Kind() == reflect.Struct {
				clean(value)
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			clean(v.Index(i))
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			value := cleanCopy(v.MapIndex(key))
			v.SetMapIndex(key, reflect.Value{}) // deletes the entry
			v.SetMapIndex(cleanCopy(key), value)
		}
	}
}

// cleanCopy returns a copy of v with its strings escaped. Values in maps and interfaces need a copy, because reflection
// cannot change them in place.
func cleanCopy(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	clean(c)
	return c
}

// Cut is like Text, but keeps only so many bytes, and marks a cut with an ellipsis.
func Cut(text string, most int) string {
	text = Text(text[:min(len(text), most+1)])
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}
