// Package apischema derives the JSON schemas of the API's types. Reflection gives their shapes. The comments and constants
// of package client give the descriptions, the enums and the required fields of requests; package gen has the rules.
// After a change to them, run:
//
//	go generate ./blockrepl/front/admin/apischema
package apischema

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/jsonschema-go/jsonschema"
)

// Comes from: the types in the table of routes. Does: has package jsonschema derive their schemas, and gives each struct a
// name, so that a generator makes one type of it. Goes to: the components of the document in package admin.

const schemaPrefix = "#/components/schemas/"

// Set collects the schemas of named structs.
type Set struct {
	named map[string]*jsonschema.Schema
	types map[string]reflect.Type // by the names in named
	err   error
	// required has the fields that a request must have, by the schemas in named.
	required map[*jsonschema.Schema][]string
}

// New returns an empty set.
func New() *Set {
	return &Set{named: map[string]*jsonschema.Schema{}, types: map[string]reflect.Type{}, required: map[*jsonschema.Schema][]string{}}
}

// Named returns the schemas that references point to, and an error if a type could not be described.
func (s *Set) Named() (map[string]*jsonschema.Schema, error) { return s.named, s.err }

// Of returns the schema of a type, which is a reference if the type is a named struct.
func (s *Set) Of(t reflect.Type) *jsonschema.Schema {
	if special := s.special(t); special != nil {
		return special
	}
	return s.derive(t)
}

// OfRequest is like Of, but requires only the fields whose comments say so, because a server takes a missing field for
// its zero value.
func (s *Set) OfRequest(t reflect.Type) *jsonschema.Schema {
	schema := s.Of(t)
	s.walk(schema, true, func(part *jsonschema.Schema) { part.Required = s.required[part] })
	return schema
}

// special returns the schema of a type that the library must not derive in place, or nil.
func (s *Set) special(t reflect.Type) *jsonschema.Schema {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return &jsonschema.Schema{Type: "string", Format: "date-time"}
	case t == reflect.TypeFor[[]byte]():
		return &jsonschema.Schema{Types: []string{"null", "string"}, ContentEncoding: "base64"}
	case t == reflect.TypeFor[json.RawMessage]():
		return &jsonschema.Schema{Type: "object"}
	case t.Kind() == reflect.Pointer:
		return nil
	case reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()):
		s.err = errors.Join(s.err, fmt.Errorf("describe %v: it writes its own JSON, so it needs a case in Set.special", t))
		return &jsonschema.Schema{}
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &jsonschema.Schema{Type: "string"}
	case t.Kind() == reflect.Slice: // the library would take a struct with a list of its own type for a cycle
		return &jsonschema.Schema{Types: []string{"null", "array"}, Items: s.Of(t.Elem())}
	case t.Kind() != reflect.Struct || t.Name() == "":
		return nil
	}
	switch other := s.types[t.Name()]; other {
	case nil:
		s.types[t.Name()] = t
		schema := s.derive(t)
		s.required[schema] = describe(schema, t)
		s.named[t.Name()] = schema
	case t:
	default:
		s.err = errors.Join(s.err, fmt.Errorf("describe %v: %v has the same name", t, other))
	}
	return &jsonschema.Schema{Ref: schemaPrefix + t.Name()}
}

// derive has the library derive the schema of t, with the special schemas for its parts.
func (s *Set) derive(t reflect.Type) *jsonschema.Schema {
	specials := map[reflect.Type]*jsonschema.Schema{}
	s.findSpecials(t, specials)
	if t.Kind() == reflect.Struct {
		for _, f := range reflect.VisibleFields(t) {
			if f.Anonymous { // its fields lie among those of t, which a reference cannot express
				delete(specials, f.Type)
			}
		}
	}
	schema, err := jsonschema.ForType(t, &jsonschema.ForOptions{TypeSchemas: specials})
	if err != nil {
		s.err = errors.Join(s.err, err)
		return &jsonschema.Schema{}
	}
	s.walk(schema, false, adjust)
	return schema
}

// findSpecials adds the special schemas of the types that t consists of.
func (s *Set) findSpecials(t reflect.Type, specials map[reflect.Type]*jsonschema.Schema) {
	var parts []reflect.Type
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		parts = append(parts, t.Elem())
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			if f.IsExported() && !f.Anonymous && f.Tag.Get("json") != "-" {
				parts = append(parts, f.Type)
			}
		}
	}
	for _, part := range parts {
		if special := s.special(part); special != nil {
			specials[part] = special
		} else {
			s.findSpecials(part, specials)
		}
	}
}

// adjust corrects a derived schema where it differs from the API.
func adjust(schema *jsonschema.Schema) {
	more := schema.AdditionalProperties
	switch {
	case schema.Ref != "" && len(schema.Types) > 0: // a pointer to a named struct
		*schema = jsonschema.Schema{AnyOf: []*jsonschema.Schema{{Ref: schema.Ref}, {Type: "null"}}}
	case more != nil && more.Not != nil: // a struct, which a later release may extend
		schema.AdditionalProperties = nil
		slices.Sort(schema.Required)
		schema.Required = slices.Compact(schema.Required)
	case more != nil && schema.Type == "object": // a map, which is null if it is nil
		schema.Type = ""
		schema.Types = []string{"null", "object"}
	}
}

// walk calls visit for a schema and its parts. With follow it also visits the schemas that they refer to.
func (s *Set) walk(schema *jsonschema.Schema, follow bool, visit func(*jsonschema.Schema)) {
	if schema == nil {
		return
	}
	visit(schema)
	parts := append([]*jsonschema.Schema{schema.Items, schema.AdditionalProperties}, schema.AnyOf...)
	for _, property := range schema.Properties {
		parts = append(parts, property)
	}
	if follow && schema.Ref != "" {
		parts = append(parts, s.named[schema.Ref[len(schemaPrefix):]])
	}
	for _, part := range parts {
		s.walk(part, follow, visit)
	}
}
