// A provider for Terraform whose things are pieces of work: a thing exists once the referee has noted its beginning.
// SECONDS_OF_WORK says how long it takes to create one.
package main

import (
	"context"
	"log"
	"os"
	"os/exec"

	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/providerserver"
	"github.com/hashicorp/terraform-plugin-framework/resource"
)

type cloud struct{}

func (cloud) Metadata(_ context.Context, _ provider.MetadataRequest, answer *provider.MetadataResponse) {
	answer.TypeName = "cloud"
}
func (cloud) Schema(context.Context, provider.SchemaRequest, *provider.SchemaResponse)          {}
func (cloud) Configure(context.Context, provider.ConfigureRequest, *provider.ConfigureResponse) {}
func (cloud) DataSources(context.Context) []func() datasource.DataSource                        { return nil }
func (cloud) Resources(context.Context) []func() resource.Resource {
	return []func() resource.Resource{func() resource.Resource { return thing{} }}
}

type thing struct{}

func (thing) Metadata(_ context.Context, _ resource.MetadataRequest, answer *resource.MetadataResponse) {
	answer.TypeName = "cloud_thing"
}
func (thing) Schema(context.Context, resource.SchemaRequest, *resource.SchemaResponse) {}
func (thing) Create(_ context.Context, asked resource.CreateRequest, answer *resource.CreateResponse) {
	if err := exec.Command("python", "-m", "referee", os.Getenv("SECONDS_OF_WORK")).Run(); err != nil {
		answer.Diagnostics.AddError("The thing was not created.", err.Error())
		return
	}
	answer.State.Raw = asked.Plan.Raw
}
func (thing) Read(context.Context, resource.ReadRequest, *resource.ReadResponse)       {}
func (thing) Update(context.Context, resource.UpdateRequest, *resource.UpdateResponse) {}
func (thing) Delete(context.Context, resource.DeleteRequest, *resource.DeleteResponse) {}

func main() {
	create := func() provider.Provider { return cloud{} }
	log.Fatal(providerserver.Serve(context.Background(), create,
		providerserver.ServeOpts{Address: "resplock.test/recipes/cloud"}))
}
