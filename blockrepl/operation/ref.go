package operation

import (
	"reflect"
	"slices"
)

// Ref refers to an operation, so that features can Call each other without an import. The compiler checks each call
// against its Ref, and a test of package plugs checks each Ref against the table of routes.
type Ref[Request, Report any] struct{ signature Signature }

// Signature has the name and the types of a Ref.
type Signature struct {
	Name            string
	Request, Report reflect.Type
}

// referred changes only while packages are initialized.
var referred []Signature

// RefTo returns the Ref of the operation with that Name, or of the query with that Pattern. It may only initialize a
// package's variable.
func RefTo[Request, Report any](name string) Ref[Request, Report] {
	s := Signature{name, TypeOf[Request](), TypeOf[Report]()}
	referred = append(referred, s)
	return Ref[Request, Report]{s}
}

// Referred returns the signatures of all Refs in the program.
func Referred() []Signature { return slices.Clone(referred) }

// Matches reports whether rt is the operation that s means.
func (s Signature) Matches(rt *Route) bool {
	return (rt.Name == s.Name || rt.Pattern == s.Name) && rt.Run != nil && !rt.Adapter && rt.Request == s.Request && rt.Answer == s.Report
}
