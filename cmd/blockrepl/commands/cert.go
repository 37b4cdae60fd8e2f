package commands

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/urfave/cli/v2"
)

func init() { register("cert", 10, certCreateCommand) }

func certCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "make a CA and certificates for servers, clients and people",
		UsageText: "blockrepl cert create --dir DIR --cluster NAME --for-server ID=HOST,… --for-client NAME …\n   blockrepl cert create --dir DIR --config FILE --for-client NAME …",
		Description: `Makes a certificate authority below DIR, and a directory for each server and each client,
with the file names that blockrepl, QEMU, libnbd and nbdkit expect:

   ca/ca-cert.pem, ca/ca-key.pem          the authority; keep the key off the servers
   server-a/ca-cert.pem, server-cert.pem, server-key.pem
   client-db1/ca-cert.pem, client-cert.pem, client-key.pem
   admin-eve/, operator-ann/, view-wall/  the same files

Keys are ECDSA P-256, files have mode 0600. A server uses its certificate towards clients
and other servers; it names the cluster and the id, so that no client can pass for a
server. A client's name is its identity: its permissions go by it, and it holds a volume
under that name. An e-mail address in lower case works as the name of a person or a client.

With an admin's certificate every command works from a workstation, by --host. A viewer sees
everything except the data of volumes, and changes nothing. Neither certificate opens a volume.

An operator opens and manages the volumes of the projects that --project names, and sees no
others. --project also limits the viewers and clients of the same command.

The command tells the cluster of the new certificates, for "cert list" and the audit trail, if
--host, BLOCKREPL_ADMIN or the configuration names a server. If that fails, it only warns. The
certificates work anyway, and the cluster then learns of each at its first use.

nbdinfo and nbdcopy take a client's directory in the URI. nbdfuse and fio look in
/etc/pki/libnbd as root, and in ~/.pki/libnbd otherwise.

Nothing is overwritten. An existing CA is used again, so that you can add clients later; a
warning appears if it was made for another cluster. With --config only the missing certificates
of servers are made. "blockrepl cert renew" renews those of running servers. To make any other
certificate again, move its directory away.

EXAMPLES:
   blockrepl cert create --dir pki --cluster lab --for-server a=10.0.0.1,host-a --for-client db1
   blockrepl cert create --dir pki --config blockrepl.toml --for-client db1 --for-client backup
   blockrepl cert create --dir pki --config blockrepl.toml         (with a new server in it)
   blockrepl cert create --dir pki --cluster lab --for-client db2  (the CA is there already)
   nbdinfo 'nbds://host-a/vol0?tls-certificates=pki/client-db1'
   blockrepl cert create --dir pki --cluster lab --for-admin eve
   blockrepl status --host host-a --certificates pki/admin-eve
   blockrepl cert create --dir pki --cluster lab --for-operator ann --project shop

EXIT STATUS:
   0 done   1 an error   2 wrong usage, or something would be overwritten`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dir", Value: "pki", Usage: "write below `DIR`"},
			&cli.StringFlag{Name: "cluster", EnvVars: config.Env("CLUSTER"), Usage: "cluster `NAME`; by default that of the CA"},
			config.FileFlag(),
			&cli.StringSliceFlag{Name: "for-server", Usage: "a server as `ID=HOST,HOST`: names and addresses that clients use (repeat)"},
			&cli.StringSliceFlag{Name: "for-client", Usage: "a client's `NAME` (repeat)"},
			&cli.StringSliceFlag{Name: "for-admin", Usage: "`NAME` of an admin, who gives commands from another host (repeat)"},
			&cli.StringSliceFlag{Name: "for-operator", Usage: "`NAME` of an operator, who manages the volumes of --project (repeat)"},
			&cli.StringSliceFlag{Name: "for-viewer", Aliases: []string{"for-view"}, Usage: "`NAME` of a viewer, who sees the status and changes nothing (repeat)"},
			&cli.StringSliceFlag{Name: "project", Usage: "limit the operators, viewers and clients to project `NAME` (repeat)"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "valid", Value: 5 * 365 * 24 * time.Hour, Usage: "certificates are valid for `TIME`, five years by default; the CA twice as long"}},
			hostFlag(), certificatesFlag(),
			jsonFlag(),
			dryRunFlag(),
		},
		Action: localAction(noArguments, runCert),
	}
}

func runCert(c *cli.Context) error {
	cluster, requests, err := certRequests(c)
	if err != nil {
		return err
	}
	dir := c.String("dir")
	r, err := authority.Create(dir, cluster, requests, c.Duration("valid"), c.Bool("dry-run"))
	if err != nil && r.Changed {
		return afterChange(err)
	} else if err != nil {
		return err
	}
	if r.ForeignCA {
		fmt.Fprintf(c.App.ErrWriter, "blockrepl: warning: the CA in %s belongs to cluster %s, not %s; the new certificates work only with servers of %[3]s that trust this CA\n"+
			"next: delete %s, and repeat the command with --cluster %[2]s, or with the --dir that has the CA of %[3]s\n", dir, r.CACluster, cluster, strings.Join(r.Paths, " and "))
	}
	registered := registerCreated(c, &r)
	report := map[string]any{"ca": r.CA, "ca_made": r.CAMade, "made": r.Paths, "kept": keptPaths(r.Kept), "registered": registered}
	if c.Bool("dry-run") && !c.Bool("json") {
		return showCertPlan(c.App.Writer, &r)
	}
	return output(c, report, func(w io.Writer) {
		showCerts(w, &r)
		if registered {
			fmt.Fprintln(w, "the cluster lists the new certificates")
		} else if !r.CAMade && slices.ContainsFunc(r.Made, func(q cert.Request) bool { return q.Role != client.HolderServer }) {
			fmt.Fprintln(w, "the cluster learns of a certificate at its first use; to tell it now: "+finding.Run("cert register", "--dir", dir).Text)
		}
	})
}

// showCertPlan prints the certificates that would be made and kept.
func showCertPlan(w io.Writer, r *authority.Created) error {
	made := r.Paths
	if r.CAMade {
		made = append([]string{"the CA " + r.CA}, made...)
	}
	_, err := fmt.Fprintf(w, "would make %s; would keep %s\n", term.OrNone(strings.Join(made, ", ")), term.OrNone(strings.Join(keptPaths(r.Kept), ", ")))
	return err
}

// certRequests returns the cluster's name and the certificates to issue, according to the flags and the --config file.
func certRequests(c *cli.Context) (cluster string, requests []cert.Request, err error) {
	cluster = c.String("cluster")
	servers := c.StringSlice("for-server")
	typed := len(c.StringSlice("for-server"))
	if path := c.String("config"); path != "" {
		cfg := config.Default()
		if err := cfg.ReadFile(path); err != nil {
			return "", nil, err
		}
		cluster = cmp.Or(cluster, cfg.Cluster)
		for _, s := range cfg.Servers {
			if err := s.Addr.Check(); err != nil {
				return "", nil, term.Usagef("cert create: %s: server %q: %w", path, s.ID, err)
			}
			host, _, err := net.SplitHostPort(string(s.Addr))
			if err != nil {
				return "", nil, term.Usagef("cert create: %s: server %q: addr %q: want \"host:port\"", path, s.ID, s.Addr)
			}
			servers = append(servers, s.ID+"="+host)
		}
	}
	if cluster == "" && !c.IsSet("cluster") {
		cluster = authority.ClusterOf(c.String("dir"))
	}
	if !client.ValidName(cluster) {
		return "", nil, term.Usagef("cert create: --cluster %q: want the cluster's name, as in the configuration, or the --dir that has its CA", cluster)
	}
	for i, s := range servers {
		id, hosts, _ := strings.Cut(s, "=")
		if _, err := record.ParseServerID(id); err != nil {
			return "", nil, term.Usagef("cert create: --for-server %q: %w", s, err)
		}
		r := cert.ServerRequest(id)
		r.Dir = "server-" + id
		r.Listed = i >= typed
		for _, h := range parse.List(hosts) {
			if host, _, err := net.SplitHostPort(h); err == nil {
				h = host
			}
			if h, err = setup.PlainHost(h); err != nil {
				return "", nil, term.Usagef("cert create: --for-server %q: %w", s, err)
			}
			r.Hosts = append(r.Hosts, h)
		}
		requests = append(requests, r)
	}
	projects, err := certProjects(c)
	if err != nil {
		return "", nil, err
	}
	for _, holder := range [][2]string{{"for-client", client.HolderClient}, {"for-admin", client.HolderAdmin}, {"for-operator", client.HolderOperator}, {"for-viewer", client.HolderView}} {
		flag := holder[0]
		role := holder[1]
		for _, name := range c.StringSlice(flag) {
			if err := cert.CheckHolderName(name); err != nil {
				return "", nil, term.Usagef("cert create: --%s %q: %w", flag, name, err)
			}
			requests = append(requests, cert.Request{Dir: role + "-" + name, Role: role, Name: name, Projects: projects})
		}
	}
	if len(requests) == 0 {
		return "", nil, term.Usagef("cert create: nothing to make: name --for-server ID=HOST, --for-client NAME, --for-admin NAME, --for-operator NAME or --for-viewer NAME")
	}
	seen := map[string]bool{}
	for _, r := range requests {
		if seen[r.Dir] {
			return "", nil, term.Usagef("cert create: %s %q is named twice", r.Role, r.Name)
		}
		seen[r.Dir] = true
	}
	return cluster, requests, nil
}

// certProjectsMax bounds the projects of one certificate, because their names travel with each request between servers.
const certProjectsMax = 64

// projectFlag returns the projects to which --project limits a new certificate, sorted. It returns none only if the flag
// is not given.
func projectFlag(c *cli.Context) ([]string, error) {
	projects := flagValues(c, "project")
	slices.Sort(projects)
	projects = slices.Compact(projects)
	for _, name := range projects {
		if !client.ValidName(name) {
			return nil, term.Usagef("%s: --project %q: want the name of a project", commandName(c), name)
		}
	}
	switch {
	case len(projects) == 0 && c.IsSet("project"):
		return nil, term.Usagef("%s: --project: want the name of a project", commandName(c))
	case len(projects) > certProjectsMax:
		return nil, term.Usagef("%s: a certificate can name at most %d projects", commandName(c), certProjectsMax)
	}
	return projects, nil
}

// certProjects is like projectFlag, and checks that the projects suit the certificates that `cert create` makes.
func certProjects(c *cli.Context) ([]string, error) {
	projects, err := projectFlag(c)
	switch {
	case err != nil:
		return nil, err
	case len(projects) == 0 && c.IsSet("for-operator"):
		return nil, term.Usagef("cert create: --for-operator needs --project NAME, because an operator has rights only in projects")
	case len(projects) == 0:
		return nil, nil
	case c.IsSet("for-admin") || c.IsSet("for-server"):
		return nil, term.Usagef("cert create: --project cannot limit an admin or a server: make those certificates with a command of their own")
	case !c.IsSet("for-operator") && !c.IsSet("for-viewer") && !c.IsSet("for-client"):
		return nil, term.Usagef("cert create: --project needs --for-operator NAME, --for-viewer NAME or --for-client NAME")
	}
	return projects, nil
}

func showCerts(w io.Writer, created *authority.Created) {
	if created.CAMade {
		fmt.Fprintf(w, "made the CA %s; keep ca-key.pem, beside it, off the servers\n", created.CA)
	} else {
		fmt.Fprintf(w, "used the CA %s\n", created.CA)
	}
	for _, k := range created.Kept {
		fmt.Fprintf(w, "kept %s, which ends %s%s\n", k.Path, k.Cert.NotAfter.UTC().Format("2006-01-02"), k.HostWarning())
	}
	for i, r := range created.Made {
		path := created.Paths[i]
		switch r.Role {
		case client.HolderServer:
			fmt.Fprintf(w, "made %s; on server %s:\n   blockrepl serve --config FILE --nbd-tls require --nbd-tls-certificates DIR --peer-tls-certificates DIR\n", path, r.Name)
		case client.HolderClient:
			fmt.Fprintf(w, "made %s; on the client:\n   nbdinfo 'nbds://HOST/VOLUME?tls-certificates=%s'\n", path, path)
		default:
			fmt.Fprintf(w, "made %s; on the workstation:\n   %v\n", path, finding.Run("status", "--host", "HOST", "--certificates", path))
		}
	}
}

func keptPaths(kept []cert.Existing) []string {
	paths := []string{}
	for _, k := range kept {
		paths = append(paths, k.Path)
	}
	return paths
}
