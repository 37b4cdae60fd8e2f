package main

import (
	"bytes"
	"encoding/json"
	"math/big"

	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-go/tfprotov6"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// object is a plan, a state, a body or an answer, as decoded JSON. Numbers are json.Number, so that they stay exact.
type object map[string]any

func (o object) text(name string) string {
	s, _ := o[name].(string)
	return s
}

func (o object) list(name string) []any {
	all, _ := o[name].([]any)
	return all
}

// objectOf converts a value of Terraform. Both null and unknown values become nil.
func objectOf(v tftypes.Value) object {
	o, _ := plain(v).(map[string]any)
	return o
}

func plain(v tftypes.Value) any {
	var (
		s        string
		b        bool
		n        big.Float
		elements []tftypes.Value
		members  map[string]tftypes.Value
	)
	switch {
	case v.IsNull() || !v.IsKnown():
		return nil
	case v.As(&s) == nil:
		return s
	case v.As(&b) == nil:
		return b
	case v.As(&n) == nil:
		return json.Number(n.Text('f', -1))
	case v.As(&elements) == nil:
		all := []any{}
		for _, e := range elements {
			all = append(all, plain(e))
		}
		return all
	case v.As(&members) == nil:
		all := map[string]any{}
		for name, m := range members {
			all[name] = plain(m)
		}
		return all
	}
	panic("blockrepl: bug: a value of type " + v.Type().String())
}

// storeIn makes o the content of a state.
func (o object) storeIn(state *tfsdk.State) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	value, err := tfprotov6.RawState{JSON: text}.Unmarshal(state.Raw.Type())
	if err == nil {
		state.Raw = value
	}
	return err
}

// convert copies a value to another type through JSON. It fails if that would drop a field.
func convert[To any](from any) (to To, err error) {
	text, err := json.Marshal(from)
	if err != nil {
		return to, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	d.DisallowUnknownFields()
	err = d.Decode(&to)
	return to, err
}
