package commands

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// Comes from: admin.go. Does: decides which other servers a command tries if the first accepts no connection. Goes to:
// client.FirstOf.

// aboutAskedServer lists the commands that act on the server that they ask, or use that server's files.
var aboutAskedServer = []string{"volume promote", "volume resolve", "volume init", "volume recover", "volume scrub", "volume expect",
	"journal", "disk", "cert", "docker", "bench", "report"}

// needsFirstServer reports whether the command would do something else at another server.
func needsFirstServer(c *cli.Context) bool {
	name := commandName(c) + " "
	about := slices.ContainsFunc(aboutAskedServer, func(command string) bool { return strings.HasPrefix(name, command+" ") })
	return (about || c.Bool("reconnect")) && c.String("server") == ""
}

// splitServers returns the addresses in a list with commas. A socket's path is never split.
func splitServers(list string) []string {
	if client.Addr(list).Network() == "unix" {
		return []string{list}
	}
	return strings.Split(strings.ReplaceAll(list, ", ", ","), ",")
}

// otherDevServers returns clients of the servers that `blockrepl dev` runs beside the one at the default address.
func otherDevServers() (list []*client.Client) {
	for i := 1; i < len(devIDs); i++ {
		list = append(list, onlyIfDev(devAddr(devBasePort, i, devAdminOffset)))
	}
	return list
}

// onlyIfDev returns a client that connects to addr only if a server of `blockrepl dev` answers there. Nobody has named
// that address, so a command must not reach another cluster through it.
func onlyIfDev(addr client.Addr) *client.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		probe := client.New(addr)
		defer probe.Close()
		st, err := probe.Status(ctx)
		if err != nil {
			return nil, err
		}
		if st.Cluster != devCluster {
			return nil, fmt.Errorf("%s belongs to cluster %s", addr, st.Cluster)
		}
		return new(net.Dialer).DialContext(ctx, addr.Network(), addr.Target())
	}
	return client.NewWithTransport(addr, &http.Transport{DialContext: dial})
}
