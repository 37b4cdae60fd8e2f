package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	"github.com/hashicorp/terraform-plugin-framework/types"
)

const (
	// requestWait bounds each request but a clone. The longest one creates a share, and waits a minute for a gateway.
	requestWait = 3 * time.Minute
	cloneWait   = 7 * 24 * time.Hour
	// hostWait is how long one of several hosts has to answer, before the provider tries the next.
	hostWait = 10 * time.Second
)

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
		"hosts":        schema.ListAttribute{Optional: true, ElementType: types.StringType, Description: "Several servers, in place of host. The first that reaches its cluster is used."},
		"certificates": schema.StringAttribute{Optional: true, Description: "The directory with the certificate for host."},
		"admin":        schema.StringAttribute{Optional: true, Description: "The admin address of a server on this host, in place of host."},
	}
}

func (p *cluster) Configure(ctx context.Context, req provider.ConfigureRequest, resp *provider.ConfigureResponse) {
	if !req.Config.Raw.IsFullyKnown() {
		return
	}
	var err error
	p.client, err = connect(ctx, objectOf(req.Config.Raw))
	if err != nil {
		resp.Diagnostics.AddError("Cannot configure the provider blockrepl", err.Error())
	}
}

func connect(ctx context.Context, config object) (*client.Client, error) {
	hosts, admin := splitHosts(config.text("host")), config.text("admin")
	for _, host := range config.list("hosts") {
		hosts = append(hosts, fmt.Sprint(host))
	}
	if len(hosts) == 0 && admin == "" {
		hosts, admin = splitHosts(os.Getenv("BLOCKREPL_HOST")), os.Getenv("BLOCKREPL_ADMIN")
	}
	if (len(hosts) == 0) == (admin == "") {
		return nil, errors.New("set either hosts or admin, or one of the variables BLOCKREPL_HOST and BLOCKREPL_ADMIN")
	}
	if admin != "" {
		return client.New(client.Addr(admin)), client.Addr(admin).Check()
	}
	dir, err := certificateDir(cmp.Or(config.text("certificates"), os.Getenv("BLOCKREPL_CERTIFICATES")))
	if err != nil {
		return nil, err
	}
	var clients []*client.Client
	for _, host := range hosts {
		c, err := remote(host, dir)
		if err != nil {
			return nil, err
		}
		clients = append(clients, c)
	}
	return firstWorking(ctx, clients)
}

func splitHosts(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// certificateDir applies the default to dir, and expands ~ as a shell does.
func certificateDir(dir string) (string, error) {
	if dir == "" {
		parent, err := os.UserConfigDir()
		return filepath.Join(parent, "blockrepl"), err
	}
	if dir == "~" || strings.HasPrefix(dir, "~/") {
		home, err := os.UserHomeDir()
		return filepath.Join(home, dir[1:]), err
	}
	return dir, nil
}

func remote(host, dir string) (*client.Client, error) {
	if _, _, err := net.SplitHostPort(host); err != nil {
		host = net.JoinHostPort(strings.Trim(host, "[]"), client.PeersPort)
	}
	if err := client.Addr(host).Check(); err != nil {
		return nil, err
	}
	return client.NewRemote(client.Addr(host), dir)
}

// firstWorking returns the first client whose server answers, and is not cut off from its cluster.
func firstWorking(ctx context.Context, clients []*client.Client) (*client.Client, error) {
	if len(clients) == 1 {
		return clients[0], nil
	}
	var failures []error
	for _, c := range clients {
		soon, cancel := context.WithTimeout(ctx, hostWait)
		list, err := c.Projects(soon)
		cancel()
		if err == nil && list.Incomplete == "" {
			return c, nil
		}
		c.Close()
		failures = append(failures, fmt.Errorf("%s: %w", c.Addr(), cmp.Or(err, errors.New(list.Incomplete))))
	}
	return nil, fmt.Errorf("none of the hosts can answer for the cluster:\n%w", errors.Join(failures...))
}

func (p *cluster) DataSources(context.Context) []func() datasource.DataSource {
	return []func() datasource.DataSource{func() datasource.DataSource { return volumeSource{p} }}
}

func (p *cluster) Resources(context.Context) (all []func() resource.Resource) {
	for _, k := range []*kind{&volumes, &snapshots, &projects, &shares} {
		all = append(all, func() resource.Resource { return &managed{k, p} })
	}
	return all
}

func (p *cluster) isConfigured() bool { return p.client != nil }

// ask makes one call.
func (p *cluster) ask(ctx context.Context, do call, q request) (object, error) {
	if !p.isConfigured() {
		return nil, errors.New("the provider's configuration is not known yet; first apply what it depends on, with -target")
	}
	wait := requestWait
	if q.at["id"] == nil && q.at["from_snapshot"] != nil {
		wait = cloneWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return do(ctx, p.client, q)
}
