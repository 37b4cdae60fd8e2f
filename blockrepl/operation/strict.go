package operation

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: each request over HTTP. Does: finds the input that its route would drop or misread. It is pure. Goes to:
// a refusal, or the route's handler.

// ReadQuery parses a query, and refuses what the route does not declare. It leaves out the flags that are turned off,
// so that handlers, and older servers to which the request is forwarded, need only look whether a flag is present.
func (rt *Route) ReadQuery(raw string) (url.Values, error) {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, fmt.Errorf("%w: query: %w", server.ErrBadRequest, err)
	}
	declared := rt.Parameters()
	for _, name := range slices.Sorted(maps.Keys(query)) {
		i := slices.IndexFunc(declared, func(p Parameter) bool { return p.Name == name })
		switch {
		case name == relay.Passed, name == relay.Sought:
			continue
		case i < 0:
			return nil, fmt.Errorf("%w: unknown query parameter %.40q; %s", server.ErrBadRequest, name, rt.adviceFor(name))
		}
		if err := declared[i].check(query[name]); err != nil {
			return nil, fmt.Errorf("%w: query parameter %s: %w", server.ErrBadRequest, name, err)
		}
		if declared[i].Type == Flag && parse.MeansOff(query.Get(name)) {
			query.Del(name)
		}
	}
	return query, nil
}

func (p Parameter) check(values []string) error {
	text := strings.ToLower(values[0])
	switch {
	case p.Type != List && slices.ContainsFunc(values, func(v string) bool { return v != values[0] }):
		return errors.New("it is given twice, with different values")
	case p.Type == Flag && !parse.MeansOff(text) && !slices.Contains([]string{"", "1", "true", "yes", "on"}, text):
		return errors.New("want true or false")
	case p.Type == Number && strings.Trim(strings.TrimPrefix(text, "-"), "0123456789") != "":
		return errors.New("want a whole number")
	}
	return nil
}

// adviceFor says what to send in place of an unknown parameter.
func (rt *Route) adviceFor(name string) string {
	if rt.Request != nil {
		field, _ := json.Marshal(map[string]any{name: nil}) // such a map always encodes
		if ReadBody(bytes.NewReader(field), reflect.New(rt.Request).Interface()) == nil {
			return "send it as a field of the JSON body"
		}
	}
	var names []string
	for _, p := range rt.Parameters() {
		names = append(names, p.Name)
	}
	return "this route takes " + cmp.Or(strings.Join(names, ", "), "none")
}

// checkKeys reads one valid JSON value, and returns an error if an object in it repeats a key, because package json
// would keep only the last value. spell returns the form in which the outermost keys are compared. Inner keys are
// compared exactly, because they may be those of a map.
func checkKeys(dec *json.Decoder, spell func(string) string) error {
	open, err := dec.Token()
	if _, nested := open.(json.Delim); !nested {
		return err
	}
	seen := map[string]bool{}
	for dec.More() {
		if open == json.Delim('{') {
			token, err := dec.Token()
			key := spell(fmt.Sprint(token))
			if err != nil || seen[key] {
				return cmp.Or(err, fmt.Errorf("field %.40q is given twice", key))
			}
			seen[key] = true
		}
		if err := checkKeys(dec, strings.Clone); err != nil {
			return err
		}
	}
	_, err = dec.Token()
	return err
}
