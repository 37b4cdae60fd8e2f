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

// Revoke has the cluster refuse a holder's certificates. If q has no role, it revokes a person or a client in all roles,
// because neither the certificates in dir nor the cluster's list can show that the holder has no further one.
func Revoke(ctx context.Context, a *client.Client, dir string, q client.RevokeRequest) (r client.RevokeReport, err error) {
	known, err := a.Revocations(ctx)
	if err != nil {
		return r, err
	}
	issued := issuedHolders(dir)
	var unknown error // the error to return if no server or door has this name either
	if q.Name != "" && q.Role == "" {
		holders, err := knownHolders(ctx, a, issued, known)
		if err != nil {
			return r, err
		}
		roles, named := holders[q.Name]
		if q.Older { // which applies only to a server
			roles = slices.DeleteFunc(roles, func(role string) bool { return role != client.HolderServer })
		}
		if q.Role, err = roleToRevoke(ctx, a, q.Name, roles); err != nil {
			return r, err
		}
		q.OnlyServer = !named && exists(filepath.Join(dir, "ca"))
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
	if roles := issued[q.Name]; slices.Contains(roles, r.Revocation.Role) || r.Revocation.Role == "" && len(roles) > 0 {
		r.Unseen = false
	}
	return r, nil
}

// knownHolders maps the name of each known certificate holder to its roles. It merges the servers, the cluster's list, the
// revocations and the certificates issued on this host.
func knownHolders(ctx context.Context, a *client.Client, issued map[string][]string, revoked []client.Revocation) (map[string][]string, error) {
	st, err := a.ClusterStatus(ctx, "")
	if err != nil {
		return nil, err
	}
	holders := map[string][]string{}
	for _, r := range revoked {
		holders[r.Name] = nil // a revoked role says nothing of the roles that the name has now
	}
	for i := range st.Servers {
		holders[st.Servers[i].Server] = []string{client.HolderServer}
	}
	listed, _ := a.IssuedCertificates(ctx) // a revocation needs no list
	for _, c := range listed.Certificates {
		roles := holders[c.Name]
		if !c.Archived && (&cert.Listed{State: c.State}).IsOfWorkingHolder() {
			roles = append(roles, c.Role)
		}
		holders[c.Name] = roles
	}
	for name, roles := range issued {
		holders[name] = append(holders[name], roles...)
	}
	return holders, nil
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

// roleToRevoke returns client.HolderServer if only a server is known by that name, and an error if a server shares the
// name with another holder. Otherwise it returns "", which stands for all roles of a person or a client.
func roleToRevoke(ctx context.Context, a *client.Client, name string, known []string) (string, error) {
	isServer := slices.Contains(known, client.HolderServer)
	others := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(known))), func(role string) bool { return role == client.HolderServer })
	if !isServer && len(others) > 0 {
		// The cluster would take "" for a retired server or a stopped door of that name, which the status does not show.
		plan, err := a.Revoke(ctx, client.RevokeRequest{Name: name, NoMajority: true, IgnoreClocks: true, DryRun: true})
		if err != nil {
			return "", err
		}
		isServer = plan.Revocation.Role == client.HolderServer
	}
	switch {
	case !isServer:
		return "", nil
	case len(others) > 0:
		return "", term.Usagef("cert revoke: several holders are called %s; choose with --role server or --role %s", name, strings.Join(others, " or --role "))
	}
	return client.HolderServer, nil
}
