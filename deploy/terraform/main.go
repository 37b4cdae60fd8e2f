// Terraform-provider-blockrepl is the provider for Terraform and OpenTofu; see docs/platforms/terraform.md.
//
// The provider knows no default, limit or spelling of a value. It asks the servers, and branches only on client.Cause.
//
//	provider.go  the connection to a server
//	kinds.go     volumes, snapshots, projects and shares: their fields and their calls
//	resource.go  plan, create, read, update, delete and import, for every kind
//	fields.go    what to send and what to remember, without I/O
//	object.go    conversions between Terraform's values and the API's
package main

import (
	"context"
	"log"

	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/providerserver"
)

// source is the provider's address in configurations. No registry has it.
const source = "terraform.local/blockrepl/blockrepl"

func main() {
	err := providerserver.Serve(context.Background(), func() provider.Provider { return new(cluster) }, providerserver.ServeOpts{Address: source})
	if err != nil {
		log.Fatal(err)
	}
}
