package authority

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Revoke has the cluster refuse a holder's certificates. If q has no role, Revoke finds it among the servers, the
// Revocations and the certificates in dir.
func Revoke(ctx context.Context, a *client.Client, dir string, q client.RevokeRequest) (r client.RevokeReport, err error) {
	known, err := Revocations(ctx, a)
	if err != nil {
		return r, err
	}
	issued := issuedHolders(dir)
	var unknown error // the error to return if no server or door has this name either
	if q.Name != "" && q.Role == "" {
		st, err := a.ClusterStatus(ctx, "")
		if err != nil {
			return r, err
		}
		holders := knownHolders(issued, st.Servers, known)
		if q.Role, err = roleOfHolder(q.Name, holders[q.Name]); err != nil {
			return r, err
		}
		q.OnlyServer = holders[q.Name] == nil && exists(filepath.Join(dir, "ca"))
		if q.OnlyServer {
			unknown = term.Usagef("cert revoke: %q is no server or door (proxy), and has no certificate in %s%s; if the name is right, add --role client, admin, operator or view",
				q.Name, dir, term.DidYouMean(q.Name, slices.Sorted(maps.Keys(holders))))
		}
	}
	q.Now = time.Now()
	r, err = a.Revoke(ctx, q)
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeNotFound && unknown != nil {
		return r, unknown
	}
	if err != nil {
		return r, err
	}
	if slices.Contains(issued[q.Name], r.Revocation.Role) {
		r.Unseen = false
	}
	return r, nil
}

// Revocations fetches the cluster's list of revoked certificates. If the server does not support the request, the error
// says what to do.
func Revocations(ctx context.Context, a *client.Client) ([]client.Revocation, error) {
	list, err := a.Revocations(ctx)
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == "" {
		e.Text = "this address knows no revocations: " + e.Text
		e.Next = "upgrade the server, or ask another server at its admin address"
	}
	return list, err
}

// knownHolders maps the name of each known certificate holder to its roles. It merges the servers, the revocations and
// the certificates issued on this host. Servers do not know their clients' names, so only the CA's directory can expose
// a mistyped client name.
func knownHolders(issued map[string][]string, servers []client.ServerStatus, revoked []client.Revocation) map[string][]string {
	holders := map[string][]string{}
	for i := range servers {
		holders[servers[i].Server] = []string{client.HolderServer}
	}
	for _, r := range revoked {
		holders[r.Name] = append(holders[r.Name], r.Role)
	}
	for name, roles := range issued {
		holders[name] = append(holders[name], roles...)
	}
	return holders
}

// issuedHolders returns the roles of each holder that has a certificate in the CA's directory.
func issuedHolders(dir string) map[string][]string {
	holders := map[string][]string{}
	entries, _ := os.ReadDir(dir) // most hosts have no CA directory
	for _, e := range entries {
		role, holder, ok := strings.Cut(e.Name(), "-")
		if !ok || !e.IsDir() || !slices.Contains([]string{client.HolderServer, client.HolderClient, client.HolderAdmin, client.HolderOperator, client.HolderView}, role) {
			continue
		}
		for _, file := range []string{"client-cert.pem", "server-cert.pem"} {
			if certs, err := cert.LoadCertificates(filepath.Join(dir, e.Name(), file)); err == nil {
				holder = cmp.Or(client.HolderOf(certs[0]).Name, holder) // prefer the certificate's name: client-db1.old belongs to db1
			}
		}
		holders[holder] = append(holders[holder], role)
	}
	return holders
}

// roleOfHolder chooses the role to revoke among the known roles of a certificate holder. It returns "" to leave the
// choice to the server, and an error if the user must choose.
func roleOfHolder(name string, known []string) (string, error) {
	roles := slices.Compact(slices.Sorted(slices.Values(known)))
	switch {
	case len(roles) > 1 && roles[0] == "" && !slices.Contains(roles, client.HolderServer):
		return "", nil
	case len(roles) > 1:
		return "", term.Usagef("cert revoke: several holders are called %s; choose with --role %s", name, strings.Join(slices.DeleteFunc(roles, func(r string) bool { return r == "" }), " or --role "))
	case len(roles) == 1:
		return roles[0], nil
	}
	return "", nil
}
