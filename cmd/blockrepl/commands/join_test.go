package commands

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
)

// A server that joined had no archive and no hook, and let in clients that the others refuse.
func TestJoinedServerIsConfiguredLikeTheOthers(t *testing.T) {
	dir := t.TempDir()
	there, ca := filepath.Join(dir, "notify"), filepath.Join(dir, "ca.pem")
	for _, path := range []string{there, ca} {
		if err := os.WriteFile(path, []byte("the same"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	const archive = "[archive]\nurl = \"s3://backups/lab?credentials=/nowhere/archive.credentials\"\nkey = \"/nowhere/its key\"\nkeep = \"720h\"\n"
	for _, tt := range []struct {
		name, tables string
		lacks        []string // expected output lines; nil means no output
	}{
		{"nothing in common", "", nil},
		{"permissions", "balance = \"auto\"\n[nbd_tls]\nmode = \"require\"\ncert = \"c\"\nkey = \"k\"\nca = \"" + ca + "\"\n[[nbd_tls.client]]\nname = \"db1\"\nvolumes = [\"vol0\"]\n[[nbd_tls.client]]\nname = \"eve\"\naccess = \"read-only\"\n", nil},
		{"another CA", "[nbd_tls]\nmode = \"require\"\ncert = \"c\"\nkey = \"k\"\nca = \"/nowhere/clients.pem\"\n", []string{"scp -p root@10.0.0.1:/nowhere/clients.pem /nowhere/"}},
		{"a hook that is there", "[hook]\ncommand = [\"" + there + "\", \"--urgent\"]\nevents = [\"wait-over\"]\n", nil},
		{"a hook that is not", "[hook]\ncommand = \"/nowhere/notify\"\ntimeout = \"1m\"\n", []string{"mkdir -p /nowhere && scp -p root@10.0.0.1:/nowhere/notify /nowhere/"}},
		{"an archive with secrets", archive, []string{"root@10.0.0.1:/nowhere/archive.credentials /nowhere/", "root@10.0.0.1:'/nowhere/its key' /nowhere/", "chown blockrepl '/nowhere/its key'"}},
		{"secrets in the environment", "[archive]\nurl = \"s3://backups/lab\"\n", []string{"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the archive as on 10.0.0.1, by `systemctl edit blockrepl`"}},
		{"a mounted archive", "[archive]\nurl = \"file:///nowhere/backup\"\n", []string{"so that there is /nowhere/backup", "ReadWritePaths=/nowhere/backup below [Service]"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			others := config.Default()
			if err := others.Parse("cluster = \"lab\"\nid = \"a\"\n" + tt.tables + "\n[peer_tls]\nca = \"" + ca + "\"\n"); err != nil {
				t.Fatal(err)
			}
			others.Complete()
			text, err := others.Shared()
			if err != nil {
				t.Fatal(err)
			}
			p := &setup.Plan{Dir: "/etc/blockrepl", Systemd: true}
			text, shared, err := p.JoinedConfig(&client.JoinReport{Cluster: "lab", Server: "d", Addr: "10.0.0.4:10810", PeerTimeoutMS: 2000, Shared: text,
				Servers: []client.ServerAddress{{Server: "a", Addr: "10.0.0.1:10810"}}}, false)
			if err != nil {
				t.Fatal(err)
			}
			own, err := setup.ParseConfig(text)
			if err != nil {
				t.Fatalf("%v:\n%s", err, text)
			}
			if tt.tables == "" {
				others.NBDTLS.Mode = "allow"
			}
			if own.Balance != others.Balance || !reflect.DeepEqual(own.Hook, others.Hook) || own.Archive != others.Archive || !reflect.DeepEqual(own.NBDTLS.Clients, others.NBDTLS.Clients) {
				t.Errorf("the new server's configuration differs:\n%s", text)
			}
			if others.NBDTLS.Mode != "off" && own.NBDTLS.Mode != others.NBDTLS.Mode {
				t.Errorf("clients need TLS %s, and %s elsewhere", own.NBDTLS.Mode, others.NBDTLS.Mode)
			}
			var said strings.Builder
			printPrerequisites(&said, &shared, "10.0.0.1", true)
			for _, line := range tt.lacks {
				if !strings.Contains(said.String(), line+"\n") {
					t.Errorf("it does not say %q, but: %s", line, said.String())
				}
			}
			if len(tt.lacks) == 0 && said.Len() > 0 {
				t.Errorf("it says %s", said.String())
			}
			t.Log(text, said.String())
		})
	}
}
