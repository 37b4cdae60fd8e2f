package apischema

import (
	_ "embed"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/google/jsonschema-go/jsonschema"
)

// Comes from: comments.json, which package gen extracts from the source. Does: adds it to the schema of a struct.

//go:generate go run ./gen
//go:embed comments.json
var commentsJSON []byte

// comment is what the source says about a struct or a field.
type comment struct {
	Text     string
	Enum     []any
	Required bool
}

// comments has keys such as client.Job and client.Job.State.
var comments = sync.OnceValue(func() (all map[string]comment) {
	if err := json.Unmarshal(commentsJSON, &all); err != nil {
		panic("blockrepl: bug: comments.json: " + err.Error())
	}
	return all
})

// describe adds descriptions and enums to the schema of the struct t, and returns the fields that a request must have.
func describe(schema *jsonschema.Schema, t reflect.Type) (required []string) {
	schema.Description = comments()[t.String()].Text
	for _, f := range reflect.VisibleFields(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		property := schema.Properties[name]
		if property == nil {
			continue
		}
		c := comments()[declarer(t, f).String()+"."+f.Name]
		property.Description = c.Text
		if c.Required {
			required = append(required, name)
		}
		values := slices.Clone(c.Enum)
		switch {
		case values == nil:
			continue
		case f.Type.Kind() == reflect.Slice:
			property = property.Items
		case f.Type.Kind() == reflect.Pointer:
			values = append(values, nil)
		case !strings.Contains(options, "omit") && !c.Required && !slices.Contains(values, ""):
			values = append(values, "") // the field is sent even if it has no value
		}
		property.Enum = values
	}
	return required
}

// declarer returns the struct that declares the field f of t, which is t or a struct embedded in it.
func declarer(t reflect.Type, f reflect.StructField) reflect.Type {
	for _, i := range f.Index[:len(f.Index)-1] {
		t = t.Field(i).Type
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
	}
	return t
}
