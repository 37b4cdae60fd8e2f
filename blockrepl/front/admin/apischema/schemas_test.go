package apischema

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/getkin/kin-openapi/openapi3"
)

func TestSchemasHaveDescriptionsEnumsAndRequiredFields(t *testing.T) {
	s := New()
	s.Of(reflect.TypeFor[client.ClusterStatus]())
	s.Of(reflect.TypeFor[client.CommandError]())
	s.OfRequest(reflect.TypeFor[client.MemberRequest]())
	named, err := s.Named()
	if err != nil {
		t.Fatal(err)
	}
	if got := named["MemberRequest"].Required; !slices.Equal(got, []string{"server"}) {
		t.Errorf("a MemberRequest requires %v", got)
	}
	if got := named["MemberRequest"].Properties["role"].Enum; !slices.Equal(got, []any{"copy", "witness", "async", ""}) {
		t.Errorf("the roles are %q", got)
	}
	if got := named["CommandError"].Properties["cause"].Enum; !slices.Contains(got, "cannot_shrink") || slices.Contains(got, "retired") {
		t.Errorf("the causes are %q", got)
	}
	if named["DiskStatus"].Properties["free_bytes"].Description == "" {
		t.Error("an embedded field has no description")
	}
	if p := named["CertificateStatus"].Properties; p["begins"].Description == p["ends"].Description {
		t.Error("two fields of one type have the same description")
	}

	text, err := json.Marshal(named)
	if err != nil {
		t.Fatal(err)
	}
	const frame = `{"openapi":"3.1.0","info":{"title":"t","version":"1"},"paths":{},"components":{"schemas":%s}}`
	document, err := openapi3.NewLoader().LoadFromData(fmt.Appendf(nil, frame, text))
	if err == nil {
		err = document.Validate(t.Context())
	}
	if err != nil {
		t.Error(err)
	}
}
