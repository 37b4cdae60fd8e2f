package main

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/provider/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource"
)

// requestWait bounds each request. The longest one creates a share, and waits a minute for a gateway.
const requestWait = 3 * time.Minute

// cluster is the provider.
type cluster struct {
	client *client.Client // nil while the provider's configuration depends on resources that do not exist yet
}

func (*cluster) Metadata(_ context.Context, _ provider.MetadataRequest, resp *provider.MetadataResponse) {
	resp.TypeName = "blockrepl"
}

func (*cluster) Schema(_ context.Context, _ provider.SchemaRequest, resp *provider.SchemaResponse) {
	resp.Schema.Attributes = map[string]schema.Attribute{
		"host":         schema.StringAttribute{Optional: true, Description: "Any server of the cluster, as HOST or HOST:PORT."},
		"certificates": schema.StringAttribute{Optional: true, Description: "The directory with the certificate for host."},
		"admin":        schema.StringAttribute{Optional: true, Description: "The admin address of a server on this host, in place of host."},
	}
}

func (p *cluster) Configure(_ context.Context, req provider.ConfigureRequest, resp *provider.ConfigureResponse) {
	if !req.Config.Raw.IsFullyKnown() {
		return
	}
	var err error
	p.client, err = connect(objectOf(req.Config.Raw))
	if err != nil {
		resp.Diagnostics.AddError("Cannot configure the provider blockrepl", err.Error())
	}
}

func connect(config object) (*client.Client, error) {
	host, admin := config.text("host"), config.text("admin")
	if host == "" && admin == "" {
		host, admin = os.Getenv("BLOCKREPL_HOST"), os.Getenv("BLOCKREPL_ADMIN")
	}
	if (host == "") == (admin == "") {
		return nil, errors.New("set either host or admin, or one of the variables BLOCKREPL_HOST and BLOCKREPL_ADMIN")
	}
	if admin != "" {
		return client.New(client.Addr(admin)), client.Addr(admin).Check()
	}
	if _, _, err := net.SplitHostPort(host); err != nil {
		host = net.JoinHostPort(strings.Trim(host, "[]"), client.PeersPort)
	}
	if err := client.Addr(host).Check(); err != nil {
		return nil, err
	}
	dir := cmp.Or(config.text("certificates"), os.Getenv("BLOCKREPL_CERTIFICATES"))
	if dir == "" {
		parent, err := os.UserConfigDir()
		if err != nil {
			return nil, err
		}
		dir = filepath.Join(parent, "blockrepl")
	}
	return client.NewRemote(client.Addr(host), dir)
}

func (*cluster) DataSources(context.Context) []func() datasource.DataSource { return nil }

func (p *cluster) Resources(context.Context) (all []func() resource.Resource) {
	for _, k := range []*kind{&volumes, &snapshots, &projects, &shares} {
		all = append(all, func() resource.Resource { return &managed{k, p} })
	}
	return all
}

// ask makes one call within requestWait.
func (p *cluster) ask(ctx context.Context, do call, q request) (object, error) {
	if p.client == nil {
		return nil, errors.New("the provider's configuration is not known yet; first apply what it depends on, with -target")
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	return do(ctx, p.client, q)
}
