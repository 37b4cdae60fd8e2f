package admin

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/google/jsonschema-go/jsonschema"
)

func TestEveryFieldOfTheAPIIsDescribed(t *testing.T) {
	document, err := OpenAPI("test", Routes(plugs.All()...))
	if err != nil {
		t.Fatal(err)
	}
	for name, schema := range document["components"].(object)["schemas"].(map[string]*jsonschema.Schema) {
		for field, property := range schema.Properties {
			if property.Description == "" {
				t.Errorf("%s.%s needs a comment in package client; then run: go generate ./blockrepl/front/admin/apischema", name, field)
			}
		}
	}
}
