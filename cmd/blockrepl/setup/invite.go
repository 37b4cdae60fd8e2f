package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
)

// Invitation describes a server to invite.
type Invitation struct {
	Dir        string        // the CA is in Dir/ca
	Server     string        // the new server's id
	Addr       client.Addr   // where the others reach the new server
	Limit      cert.Limit    // what a limited door may open; zero for any other server
	Valid      time.Duration // how long the token works
	NoMajority bool          // invite even if no majority of the servers answers
	DryRun     bool          // check the invitation, but deposit nothing
}

// Invited is what the new server needs to join.
type Invited struct {
	Cluster string
	Addr    client.Addr      // of the inviting server
	Token   client.JoinToken // a secret that works once
}

// Invite issues a new server's certificate, and deposits it with the running server a.
func Invite(ctx context.Context, a *client.Client, q Invitation) (*Invited, error) {
	running, err := daemon.RunningConfig(ctx, a)
	if err != nil {
		return nil, err
	}
	if running.PeerTLS.Cert == "" {
		return nil, &term.Failure{Code: term.ExitRefused, Err: daemon.NoPeerTLSError(running.ID)}
	}
	ca, keys, err := keysFor(q.Dir, running.Cluster, q.Server, q.Addr, q.Limit)
	if err != nil {
		return nil, err
	}
	token := client.NewJoinToken(ca.Cert)
	send := a.Invite
	if q.DryRun {
		send = a.PlanInvite
	}
	r, err := send(ctx, client.InviteRequest{Server: q.Server, Addr: string(q.Addr), Keys: string(keys), Proof: token.Proof(), ValidSeconds: int64(q.Valid.Seconds()),
		NoMajority: q.NoMajority})
	if err != nil {
		return nil, err
	}
	return &Invited{Cluster: running.Cluster, Addr: r.Addr, Token: token}, nil
}

// keysFor issues a new server's certificate with the CA in dir, and leaves no copy on disk.
func keysFor(dir, cluster, id string, addr client.Addr, limit cert.Limit) (ca *cert.Authority, keys []byte, err error) {
	ca, err = cert.OpenCA(filepath.Join(dir, "ca", "ca-cert.pem"), filepath.Join(dir, "ca", "ca-key.pem"))
	switch {
	case errors.Is(err, fs.ErrNotExist) && pod.Inside():
		return nil, nil, term.Usagef("server invite: the servers of the Helm chart need no invitation: add a node to Kubernetes, and its server joins. To replace a dead one, also type: kubectl delete node NAME")
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil, term.Usagef("server invite: the key of the cluster's CA is not in %s: type this on the host where `blockrepl setup` was typed, or name the directory to which it was moved, with --dir", filepath.Join(dir, "ca"))
	case errors.Is(err, fs.ErrPermission):
		return nil, nil, term.Usagef("server invite: %w: run as root", err)
	case err != nil:
		return nil, nil, term.Usagef("server invite: %w", err)
	}
	temp, err := os.MkdirTemp(dir, ".invite-")
	if err != nil {
		return nil, nil, fmt.Errorf("server invite: %w", err)
	}
	defer os.RemoveAll(temp) // if this fails, only the owner can read the leftovers
	host, _, err := net.SplitHostPort(string(addr))
	if err != nil {
		return nil, nil, term.Usagef("server invite: %w", err)
	}
	own := filepath.Join(temp, "server-"+id)
	request := cert.ServerRequest(id, host)
	request.Limit = limit
	request.Addr = string(addr)
	if err := ca.Issue(own, cluster, request, authority.Validity); err != nil {
		return nil, nil, fmt.Errorf("server invite: %w", err)
	}
	keys, err = readKeyFiles(own)
	return ca, keys, err
}
