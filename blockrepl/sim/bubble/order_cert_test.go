package bubble

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// The commands about certificates. The CA and the servers' keys are real files.

func certified(s *setup) bool { return s.certs }

func init() {
	maps.Copy(kinds, map[string]kind{
		"cert-renew":  {command: (*trial).renew, variants: []string{"all", "one"}, needs: certified},
		"cert-revoke": {command: (*trial).revoke, needs: certified},
		"invite":      {command: (*trial).invite, variants: []string{"new", "door", "member"}, needs: certified},
	})
}

// certify makes the certificate of a machine, and its directory for renewals.
func (t *trial) certify(m *machine) {
	if !t.certs {
		return
	}
	a := m.shell(context.Background(), fmt.Sprintf("cert create --dir $DIR/pki --cluster lab --for-server %s=%[1]s", m.name))
	if err := os.MkdirAll(filepath.Join(m.w.dir, m.name), 0o700); a.status != 0 || err != nil {
		m.w.fatalf("%s %v", a.stderr, err)
	}
}

func (t *trial) giveKeys(m *machine, cfg *config.Config) {
	cfg.Data = filepath.Join(m.w.dir, m.name)
	if t.certs {
		cfg.PeerTLS.Cert, cfg.PeerTLS.Key, cfg.PeerTLS.CA = cert.ServerFiles(filepath.Join(m.w.dir, "pki", "server-"+m.name))
	}
}

func (t *trial) renew(s *scene) *order {
	if m := t.subject(s); s.with == "one" && m != t.lost {
		return &order{line: "cert renew --dir $DIR/pki " + m.name, mustWork: true}
	}
	return &order{line: "cert renew --dir $DIR/pki", mustWork: true}
}

func (t *trial) revoke(*scene) *order {
	name, f := fmt.Sprint("db", locked(t, t.tick)), known(absent)
	t.with(func() { t.revoked[name] = f })
	return &order{line: "cert revoke " + name + " --role client --dir $DIR/pki", begin: sets(f, present), mustWork: true}
}

// invite makes an invitation that nobody takes up, so it must change nothing.
func (t *trial) invite(s *scene) *order {
	o := &order{line: "server invite x x:1 --dir $DIR/pki", mustWork: true}
	switch s.with {
	case "door":
		o.line += " --volumes v0"
	case "member":
		o.line, o.mustWork = fmt.Sprintf("server invite %s x:1 --dir $DIR/pki", t.subject(s).name), false
	}
	return o
}

// auditTrust compares each server's revocations with the ledger. No server of the cluster may be revoked or unknown.
func (t *trial) auditTrust(status *client.ClusterStatus) string {
	seen := findings{seen: map[*fact]string{}}
	for _, s := range status.Servers {
		if s.Server == "x" {
			return "x is a server, although it has not joined"
		}
	}
	for _, m := range t.awake() {
		list, err := m.admin().Revocations(t.ctx)
		if err != nil {
			return fmt.Sprintf("%s lists no revocations: %v", m.name, err)
		}
		for _, r := range list {
			if r.Role == client.HolderServer && r.Name != "x" && lists(status, t.host(r.Name)) {
				seen.objectf("%s refuses a certificate of the server %s: %+v", m.name, r.Name, r)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(t.revoked)) {
			state := map[bool]string{true: present, false: absent}[slices.ContainsFunc(list, func(r client.Revocation) bool { return r.Name == name })]
			if elsewhere, ok := seen.seen[t.revoked[name]]; ok && elsewhere != state {
				seen.objectf("the revocation of %s is %s only at some servers", name, state)
			}
			seen.see("the revocation of "+name, t.revoked[name], state)
		}
	}
	if seen.wrong == "" {
		seen.learn()
	}
	return seen.wrong
}
