package main

import (
	"encoding/json"
	"maps"
	"reflect"

	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"
)

// field describes an attribute of a resource.
type field struct {
	shape shape
	role  role
}

type shape int

const (
	text shape = iota
	number
	boolean
	set     // of strings
	list    // of strings
	secrets // a map of strings, which the API never returns
)

type role int

const (
	optional role = iota // if the configuration leaves it out, it has its default
	required
	identity // required, and another value replaces the resource
	readOnly
	unread // sent, but never read back, because the API does not return it or the cluster changes it by itself
	flag   // a parameter of the requests, and no part of their bodies
)

// empty holds the value of a field that an answer omits.
var empty = map[shape]any{text: "", number: json.Number("0"), boolean: false, set: []any{}, list: []any{}, secrets: map[string]any{}}

func (f field) isComputed() bool { return f.role == optional || f.role == readOnly }

func (f field) isRead() bool { return f.role != unread && f.role != flag }

func (f field) attribute() schema.Attribute {
	must := f.role == required || f.role == identity
	may := !must && f.role != readOnly
	switch f.shape {
	case text:
		return schema.StringAttribute{Required: must, Optional: may, Computed: f.isComputed()}
	case number:
		return schema.NumberAttribute{Required: must, Optional: may, Computed: f.isComputed()}
	case boolean:
		return schema.BoolAttribute{Required: must, Optional: may, Computed: f.isComputed()}
	case set:
		return schema.SetAttribute{Required: must, Optional: may, Computed: f.isComputed(), ElementType: types.StringType}
	case list:
		return schema.ListAttribute{Required: must, Optional: may, Computed: f.isComputed(), ElementType: types.StringType}
	}
	return schema.MapAttribute{Optional: true, Sensitive: true, ElementType: types.StringType}
}

// fields holds the fields of a kind, by name.
type fields map[string]field

// changes returns the body that turns state into plan. state is nil for a new resource.
func (all fields) changes(state, plan object) object {
	body := object{}
	for name, f := range all {
		switch {
		case f.role == flag || f.role == readOnly || reflect.DeepEqual(state[name], plan[name]):
		case plan[name] != nil:
			body[name] = plan[name]
		case f.shape == secrets:
			body[name] = empty[secrets]
		case name == "copies" && plan["servers"] == nil: // the line was deleted
			body[name] = whole(3)
		}
	}
	return body
}

// refreshed returns state with what has changed in the cluster since the answer seen.
//
// The servers sort lists and respell values, but Terraform demands the configuration's spelling. So an answer is compared
// with the earlier answer, and not with the state.
func (all fields) refreshed(state, seen, answer object) object {
	next := maps.Clone(state)
	for name, f := range all {
		isLost := f.shape == secrets && answer["authenticated"] != true && seen["authenticated"] == true
		switch {
		case isLost:
			next[name] = nil
		case !f.isRead():
		case seen != nil && state[name] != nil && reflect.DeepEqual(seen[name], answer[name]):
		case answer[name] == nil:
			next[name] = empty[f.shape]
		default:
			next[name] = answer[name]
		}
	}
	return next
}

// seenAfter returns seen with the answer to a change. The fields that were not sent stay as they were seen, so that the
// next refresh notices if somebody else has changed them since the plan.
func (all fields) seenAfter(seen, body, answer object) object {
	next := object{}
	maps.Copy(next, seen)
	for name := range body {
		if all[name].shape == secrets {
			name = "authenticated"
		}
		next[name] = answer[name]
	}
	return next
}
