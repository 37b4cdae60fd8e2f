package commands

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
)

// planOf returns a plan for the given hosts.
func planOf(dir string, hosts ...string) *setup.Plan {
	p := &setup.Plan{Cluster: "lab", Volume: "vol0", Size: "1GiB", Dir: dir}
	for i, h := range hosts {
		p.Hosts = append(p.Hosts, setup.Host{ID: string(rune('a' + i)), Host: h})
	}
	return p
}

func TestSetupOutputPassesCheck(t *testing.T) {
	for _, systemd := range []bool{false, true} {
		dir := filepath.Join(t.TempDir(), "etc")
		p := planOf(dir, "192.0.2.1", "192.0.2.2", "2001:db8::3")
		p.Systemd = systemd
		var out bytes.Buffer
		if err := writeSetup(&out, p, false); err != nil {
			t.Fatal(err)
		}
		files := []string{filepath.Join(dir, "blockrepl.toml")}
		for _, h := range p.Hosts[1:] {
			if !strings.Contains(out.String(), "<"+p.Bundle(h)+"\n") {
				t.Errorf("no command for %s:\n%s", h.Host, &out)
			}
			// As if that host had the directory for itself.
			for _, name := range []string{"blockrepl.toml", "pki"} {
				if err := os.Rename(filepath.Join(dir, name), filepath.Join(dir, name+"-before-"+h.ID)); err != nil {
					t.Fatal(err)
				}
			}
			files[len(files)-1] += "-before-" + h.ID
			if code, out, errs := runHere(t, "setup", "--from", p.Bundle(h)); code != term.ExitOK || !strings.Contains(out, "server "+h.ID) {
				t.Fatalf("setup --from: exit %d: %s%s", code, out, errs)
			}
			files = append(files, filepath.Join(dir, "blockrepl.toml"))
		}
		// The server is another user than root.
		for _, path := range append([]string{dir, filepath.Join(dir, "pki")}, files...) {
			if st, err := os.Stat(path); err != nil || st.Mode()&0o044 != 0o044 {
				t.Errorf("%s: %v, %v, want it readable for all", path, st.Mode(), err)
			}
		}
		// The keys of the last one are in their places.
		cfg := config.Default()
		if err := cfg.ReadFile(files[2]); err != nil {
			t.Fatal(err)
		}
		cfg.Complete()
		if cfg.Loopback != config.LoopbackRestricted {
			t.Errorf("loopback = %q, so every local user can write", cfg.Loopback)
		}
		cfg.Data = t.TempDir()
		if problems, _ := cfg.CheckHost(); len(problems) > 0 {
			t.Errorf("server c: %v", problems)
		}
		if code, out, errs := runHere(t, append([]string{"check"}, files...)...); code != term.ExitOK {
			t.Errorf("check: exit %d: %s%s", code, out, errs)
		}
	}
}

func TestSetupFromInstallsBelowDir(t *testing.T) {
	first := filepath.Join(t.TempDir(), "etc")
	p := planOf(first+"/", "192.0.2.1", "192.0.2.2")
	if err := writeSetup(&bytes.Buffer{}, p, false); err != nil {
		t.Fatal(err)
	}
	here := t.TempDir()
	t.Chdir(here)
	for _, want := range []int{term.ExitOK, term.ExitUsage} { // the second would overwrite
		if code, out, errs := runHere(t, "setup", "--from", p.Bundle(p.Hosts[1]), "--dir", "new/etc"); code != want {
			t.Fatalf("exit %d, want %d: %s%s", code, want, out, errs)
		}
	}
	if err := os.RemoveAll(first); err != nil {
		t.Fatal(err)
	}
	t.Chdir("/")
	cfg := config.Default()
	if err := cfg.ReadFile(filepath.Join(here, "new/etc/blockrepl.toml")); err != nil {
		t.Fatal(err)
	}
	cfg.Complete()
	cfg.Data = t.TempDir()
	if problems, _ := cfg.CheckHost(); len(problems) > 0 || cfg.ID != "b" {
		t.Errorf("server %s: %v", cfg.ID, problems)
	}
}

func TestSetupOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"blockrepl.toml", "pki", "certs"} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte("mine"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := writeSetup(&bytes.Buffer{}, planOf(dir, "192.0.2.1"), false); asFailure(err).Code != term.ExitUsage || !strings.Contains(err.Error(), path) {
			t.Errorf("with %s there: %v", name, err)
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != 1 {
			t.Errorf("with %s there something was made: %v, %v", name, entries, err)
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSetupRefusesUnworkableInput(t *testing.T) {
	dir := t.TempDir()
	broken := filepath.Join(dir, "broken.setup")
	if err := writeSetup(&bytes.Buffer{}, planOf(filepath.Join(dir, "etc"), "192.0.2.1", "192.0.2.2"), false); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(dir, "etc/certs/server-b.setup"))
	if err != nil {
		t.Fatal(err)
	}
	cut := strings.ReplaceAll(string(text[:strings.LastIndex(string(text), "-----BEGIN")]), dir+"/etc", dir+"/other")
	if err := os.WriteFile(broken, []byte(cut), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ args, want string }{
		{"", "needs --size SIZE and the addresses"},
		{"127.0.0.1", "needs --size SIZE and the addresses"},
		{"--size 1GiB 127.0.0.1 192.0.2.2", "the other servers cannot reach 127.0.0.1"},
		{"--size 1GiB 127.0.0.1 127.0.0.1", "named twice"},
		{"--no-volume --size 1GiB 127.0.0.1", "neither --size nor --volume"},
		{"--size 1XB 127.0.0.1", "size \"1XB\""},
		{"--size 0 127.0.0.1", "size 0B: want 1MiB to 64TiB"},
		{"--size 1GiB 127.0.0.1:10810", "without a port"},
		{"--size 1GiB 127.0.0.1 1.1.1.2 1.1.1.3 1.1.1.4 1.1.1.5 1.1.1.6 1.1.1.7 1.1.1.8", "1 to 7 servers"},
		{"--size 1GiB 127.0.0.1 --cluster a/b", "cluster"},
		{"--size 1GiB 127.0.0.1 --volume a/b", "volume"},
		{"--from " + broken, "server-key.pem is missing"},
		{"--from " + dir + "/none", "no such file"},
		{"--from ../../../deploy/examples/single.toml", "it has no keys"},
	} {
		code, out, errs := runHere(t, append([]string{"setup", "--dir", dir + "/new"}, strings.Fields(tt.args)...)...)
		if code != term.ExitUsage || !strings.Contains(errs, tt.want) {
			t.Errorf("setup %s: exit %d, %s%s, want %q", tt.args, code, out, errs, tt.want)
		}
	}
	for _, name := range []string{"new", "other"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			t.Errorf("a refused setup made %s", name)
		}
	}
}

func TestSetupRepeatsAQuestionUntilTheAnswerIsValid(t *testing.T) {
	var out bytes.Buffer
	q := term.NewPrompt(strings.NewReader("much\n\n 2GiB \n"), &out)
	if got := q.Ask("Size?", setup.CheckSize); got != "2GiB" || q.Err != nil {
		t.Errorf("%q, %v", got, q.Err)
	}
	if n := strings.Count(out.String(), "Size?"); n != 3 {
		t.Errorf("asked %d times:\n%s", n, &out)
	}
	if got := q.Ask("More?", setup.CheckSize); got != "" || q.Err == nil {
		t.Errorf("after the end of the input: %q, %v", got, q.Err)
	}
}

func TestUnconfiguredHostSuggestsSetupAndJoin(t *testing.T) {
	for _, name := range []string{"CONFIG", "CLUSTER", "ID", "ADMIN", "HOST"} {
		t.Setenv(config.EnvPrefix+name, "")
	}
	if config.SetupHint() == "" {
		t.Skip("this host has a server")
	}
	refused := noAnswer(&client.NoAnswerError{Addr: client.DefaultAddr, Err: syscall.ECONNREFUSED}) // whichever command has asked
	answers := map[string]string{"a command": refused.Error()}
	for _, line := range []string{"serve", "check", "serve --config " + config.DefaultFile, "check --reload --config " + config.DefaultFile, "status --config " + config.DefaultFile} {
		_, _, answers[line] = runHere(t, strings.Fields(line)...)
	}
	for line, got := range answers {
		if !strings.Contains(got, "`blockrepl setup`") || !strings.Contains(got, "`blockrepl join`") {
			t.Errorf("%s: %s", line, got)
		}
	}
	t.Setenv("BLOCKREPL_ID", "a") // a container, which is configured so
	if next := config.SetupHint(); next != "" {
		t.Errorf("in a container: %s", next)
	}
	if f := noAnswer(&client.NoAnswerError{Addr: client.DefaultAddr, Err: syscall.ECONNREFUSED}); !strings.Contains(f.Next, "is `blockrepl serve` running there?") {
		t.Errorf("in a container: %s", f.Next)
	}
}

func TestSetupCanLeaveTheClusterEmpty(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "etc")
	if code, out, errs := runHere(t, "setup", "--dir", dir, "--no-volume", "127.0.0.1"); code != term.ExitOK || !strings.Contains(out, "backup restore --all") {
		t.Fatalf("exit %d: %s%s", code, out, errs)
	}
	cfg := config.Default()
	if err := cfg.ReadFile(filepath.Join(dir, "blockrepl.toml")); err != nil || len(cfg.Volumes) > 0 {
		t.Errorf("the configuration has the volumes %v, %v", cfg.Volumes, err)
	}
}
