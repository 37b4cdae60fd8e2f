package commands

import (
	"bytes"
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"text/template"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// setupValid is how long the certificates that setup issues are valid. The CA is valid twice as long.
const setupValid = 5 * 365 * 24 * time.Hour

// setupUser is the user that the systemd unit runs the server as.
const setupUser = "blockrepl"

// setupConfig renders the configuration of .Self. Trailing comments are aligned afterwards.
var setupConfig = template.Must(template.New("").Parse(`# Server {{.Self.ID}}, as "blockrepl setup" wrote it. The other servers' files differ in id and
# addresses. After a change: systemctl reload blockrepl, whose log names what needs a restart.
# all-keys.toml among the examples has every key.
cluster = "{{.Cluster}}"
id      = "{{.Self.ID}}"
data    = "/var/lib/blockrepl" # journal and images
{{- if .Self.Door}}
door    = true # holds no volumes, and serves those of the others
{{- else if not .Open}}
# To accept clients on hosts without a door, add "{{.Self.At "10809"}}". See [nbd_tls] first.
{{- end}}
nbd     = [{{if .Open}}"{{.Self.At "10809"}}", {{end}}"127.0.0.1:10809"{{if .Systemd}}, "unix:/run/blockrepl/nbd.sock"{{end}}]
{{if .Systemd}}admin   = "unix:/run/blockrepl/admin.sock" # commands, for root{{else}}admin   = "127.0.0.1:10811" # commands, for root and the server's user{{end}}
loopback = "restricted" # 127.0.0.1 admits root, the server's user and, for nbd, {{if .Systemd}}the group disk{{else}}its group{{end}}
metrics = "{{.Self.At "10812"}}" # status for monitoring, read-only
{{- if .PeerTimeout}}
peer_timeout = "{{.PeerTimeout}}" # the same on every server
{{- end}}
{{- with .Shared.Moves}}
moves_per_cluster = {{.}}
{{- end}}
{{- with .Shared.Balance}}
balance = "{{.}}"
{{- end}}
{{- if not .Self.Door}}

# To keep the images on several disks, add one table for each; see docs/disks.md.
# [[disk]]
# name = "nvme0"
# path = "/srv/blockrepl/nvme0"
{{- end}}
{{range .Servers}}
[[server]]
id   = "{{.ID}}"
addr = "{{.Addr}}"
{{- if .Door}}
door = true
{{- end}}
{{end}}
{{- if .Volume}}
[[volume]]
name        = "{{.Volume}}"
size        = "{{.Size}}" # later: blockrepl volume resize
{{- with .Copies}}
servers     = [{{.}}]
{{- end}}
on_degraded = "{{.OnDegraded}}" # when a server is away {{.Meaning}}; later: blockrepl volume set
# To use a device instead of a file, on each server before the first start:
# image     = "/dev/vg0/{{.Volume}}"
{{end}}
[peer_tls] # between servers
cert = "{{.Dir}}/pki/server-cert.pem"
key  = "{{.Dir}}/pki/server-key.pem"
ca   = "{{.Dir}}/pki/ca-cert.pem"

# Towards clients. "allow": with TLS or without, as "blockrepl attach" needs it, and whoever
# reaches the port may write. "require": only with a certificate, which makes
#    blockrepl cert create --dir {{.Dir}}/certs --cluster {{.Cluster}} --for-client db1
[nbd_tls]
mode = "{{.Shared.Mode}}"
cert = "{{.Dir}}/pki/server-cert.pem"
key  = "{{.Dir}}/pki/server-key.pem"
{{- if eq .Shared.CA "peer_tls"}}
ca   = "{{.Dir}}/pki/ca-cert.pem"
{{- else if .Shared.CA}}
ca   = {{printf "%q" .Shared.CA}}
{{- end}}
{{with .Shared.Tables}}
{{.}}
{{end}}`))

// trailingComment matches a line with a trailing comment.
var trailingComment = regexp.MustCompile(`(?m)^([^#\n]+) # (.*)$`)

// alignComments aligns trailing comments in one column.
func alignComments(text string) string {
	return trailingComment.ReplaceAllStringFunc(text, func(line string) string {
		m := trailingComment.FindStringSubmatch(line)
		return fmt.Sprintf("%-43s # %s", m[1], m[2])
	})
}

// bundle returns the path of the file that sets up host h. The file holds the host's configuration, and then its keys
// as PEM blocks.
func (p *plan) bundle(h planHost) string {
	return filepath.Join(p.certs(), "server-"+h.ID+".setup")
}

// serverPlan is the data from which the template setupConfig renders one server's configuration.
type serverPlan struct {
	*plan
	Self                planHost
	Servers             []config.Server
	PeerTimeout         string // "": the default
	Copies              string // the volume's servers, quoted; "": all
	OnDegraded, Meaning string
	Shared              config.Shared // cluster-wide settings
}

// Open reports whether the server accepts NBD clients from other hosts, for the template.
func (s *serverPlan) Open() bool {
	return s.OpenNBD && !s.Self.Door && !client.Addr(s.Self.At("10809")).Local()
}

// config renders and validates a host's configuration.
func (p *plan) config(self planHost) (string, error) {
	s := serverPlan{plan: p, Self: self, OnDegraded: "suspend", Meaning: "writes wait", Shared: config.Shared{Mode: "allow", CA: config.SharedCA}}
	var copies []string
	for _, h := range p.Hosts {
		s.Servers = append(s.Servers, config.Server{ID: h.ID, Addr: client.Addr(h.At(client.PeersPort)), Door: h.Door})
		if !h.Door {
			copies = append(copies, strconv.Quote(h.ID))
		}
	}
	if len(copies) < len(p.Hosts) {
		s.Copies = strings.Join(copies, ", ")
	}
	if len(copies) > 2 {
		s.OnDegraded = "majority"
		s.Meaning = "the others continue"
	}
	return s.text()
}

func (s *serverPlan) text() (string, error) {
	var b strings.Builder
	if err := setupConfig.Execute(&b, s); err != nil {
		return "", fmt.Errorf("setup: %w", err)
	}
	text := alignComments(b.String())
	_, err := checkedConfig(text)
	return text, err
}

func checkedConfig(text string) (*config.Config, error) {
	cfg := config.Default()
	if err := cfg.Parse(text); err != nil {
		return nil, err
	}
	cfg.Complete()
	if problems := cfg.Check(); len(problems) > 0 {
		return nil, term.Usagef("setup: %w", errors.Join(problems...))
	}
	return cfg, nil
}

// write installs this host's files and writes a bundle for every other host.
func (p *plan) write(w io.Writer, dryRun bool) error {
	texts := make([]string, len(p.Hosts))
	for i, h := range p.Hosts { // validate every configuration before writing any file
		var err error
		if texts[i], err = p.config(h); err != nil {
			return err
		}
	}
	config := filepath.Join(p.Dir, "blockrepl.toml")
	if err := cmp.Or(absent(config), absent(filepath.Join(p.Dir, "pki")), absent(p.certs())); err != nil {
		return err
	}
	if dryRun {
		_, err := fmt.Fprintf(w, "would write the keys of %s below %s, and this %s:\n\n%s", term.Count(uint64(len(p.Hosts)), "server"), p.certs(), config, texts[0])
		return err
	}
	if err := makeReadable(p.Dir); err != nil { // before the CA, whose creation would make this directory private
		return fmt.Errorf("setup: %w", err)
	}
	ca, err := cert.OpenOrCreateCA(filepath.Join(p.certs(), "ca"), p.Cluster, 2*setupValid)
	if err != nil {
		return fmt.Errorf("setup: %w", err)
	}
	for i, h := range p.Hosts {
		dir := filepath.Join(p.certs(), "server-"+h.ID)
		if err := ca.Issue(dir, p.Cluster, cert.ServerRequest(h.ID, h.Host), setupValid); err != nil {
			return fmt.Errorf("setup: %w", err)
		}
		keys, err := readKeyFiles(dir)
		if err != nil {
			return fmt.Errorf("setup: %w", err)
		}
		if i > 0 {
			err = os.WriteFile(p.bundle(h), append([]byte(texts[i]), keys...), 0o600)
		} else {
			err = install(p.Dir, texts[i], keys)
		}
		if err != nil {
			return err
		}
	}
	p.printNextSteps(w, config)
	return nil
}

// setupFiles lists a server's key files in bundle order.
var setupFiles = []string{"ca-cert.pem", "server-cert.pem", "server-key.pem"}

func readKeyFiles(dir string) (all []byte, err error) {
	for _, name := range setupFiles {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		all = append(all, text...)
	}
	return all, nil
}

// absent returns an error if path exists.
func absent(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return term.Usagef("%s exists, so this host is set up already, and nothing is overwritten; move it away to start over", path)
	}
	return nil
}

// install writes a configuration and its PEM keys below dir. The configuration comes last, so that it never
// names missing files.
func install(dir, config string, keys []byte) error {
	blocks := map[string]*pem.Block{}
	for _, name := range setupFiles { // check that all keys are present before writing any
		blocks[name], keys = pem.Decode(keys)
		if blocks[name] == nil {
			return term.Usagef("setup: %s is missing among the keys", name)
		}
	}
	uid, gid, err := serverUserIDs()
	if err != nil {
		return err
	}
	pki := filepath.Join(dir, "pki")
	if err := errors.Join(makeReadable(dir), makeReadable(pki)); err != nil {
		return err
	}
	for name, block := range blocks {
		mode := fs.FileMode(0o644)
		if strings.Contains(block.Type, "KEY") {
			mode = 0o600
		}
		path := filepath.Join(pki, name)
		if err := cert.WritePEM(path, block.Type, block.Bytes, mode); err != nil {
			return err
		}
		if err := os.Chown(path, uid, gid); err != nil {
			return err
		}
	}
	path := filepath.Join(dir, "blockrepl.toml")
	return errors.Join(os.WriteFile(path, []byte(config), 0o644), os.Chmod(path, 0o644))
}

// makeReadable creates dir so that the server's user can read it, whatever root's umask is. It leaves an existing
// directory unchanged.
func makeReadable(dir string) error {
	if exists(dir) {
		return nil
	}
	return errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755))
}

// serverUserIDs returns the uid and gid of the user that the systemd unit runs the server as. Without systemd or root
// it returns -1, with which chown leaves the owner unchanged.
func serverUserIDs() (uid, gid int, err error) {
	if os.Getuid() != 0 || !underSystemd() {
		return -1, -1, nil
	}
	u, err := user.Lookup(setupUser)
	if err != nil { // packages create the user, but `make install` does not
		out, runErr := exec.Command("systemd-sysusers", "blockrepl.conf").CombinedOutput()
		if u, err = user.Lookup(setupUser); err != nil {
			return 0, 0, fmt.Errorf("there is no user %s for the server, and systemd-sysusers did not make it: %w: %s", setupUser, errors.Join(runErr, err), bytes.TrimSpace(out))
		}
	}
	uid, err = strconv.Atoi(u.Uid)
	if err != nil {
		return 0, 0, err
	}
	gid, err = strconv.Atoi(u.Gid)
	return uid, gid, err
}

// setupFrom installs a bundle that setup wrote on the first host. If dir is "", it uses the same directory as
// that host.
func setupFrom(w io.Writer, path, dir string, dryRun bool) error {
	piped := path == "-"
	if piped {
		path = "/dev/stdin"
	}
	text, err := config.ReadText(path)
	if err != nil {
		return term.Usagef("setup: %w", err)
	}
	at := strings.Index(text, "-----BEGIN ")
	if at < 0 {
		return term.Usagef("setup: %s is not a file that `blockrepl setup` made for another host: it has no keys", path)
	}
	keys := text[at:]
	text = text[:at]
	cfg, err := checkedConfig(text)
	if err != nil {
		return err
	}
	moved := dir != ""
	if !moved {
		dir = filepath.Dir(filepath.Dir(cfg.PeerTLS.Cert))
	} else if text, err = withKeysIn(dir, text, cfg); err != nil {
		return err
	}
	configFile := filepath.Join(dir, "blockrepl.toml")
	if err := cmp.Or(absent(configFile), absent(filepath.Join(dir, "pki"))); err != nil {
		return err
	}
	if dryRun {
		_, err := fmt.Fprintf(w, "would write %s and the keys beside it: server %s of cluster %s\n", configFile, cfg.ID, cfg.Cluster)
		return err
	}
	if err := install(dir, text, []byte(keys)); err != nil {
		return err
	}
	fmt.Fprintf(w, "wrote %s and the keys beside it: server %s of cluster %s\n", configFile, cfg.ID, cfg.Cluster)
	if !piped || moved { // otherwise setup on the first host has printed the start command
		fmt.Fprintf(w, "\nnext, here:\n   %s\n", startCommand(configFile))
	}
	return nil
}

// withKeysIn rewrites the text of cfg so that it names the keys that install writes below dir.
func withKeysIn(dir, text string, cfg *config.Config) (string, error) {
	pki, err := filepath.Abs(filepath.Join(dir, "pki"))
	if err != nil {
		return "", fmt.Errorf("setup: --dir: %w", err)
	}
	// Keep the file's spelling of the directory, which filepath.Dir would clean.
	old := strings.TrimSuffix(cfg.PeerTLS.Cert, filepath.Base(cfg.PeerTLS.Cert))
	for _, name := range setupFiles {
		text = strings.ReplaceAll(text, `"`+old+name+`"`, strconv.Quote(filepath.Join(pki, name)))
	}
	if cfg, err = checkedConfig(text); err == nil && filepath.Dir(cfg.PeerTLS.Cert) != pki {
		err = term.Usagef("setup: the file's [peer_tls] was edited, so --dir cannot change its paths; omit --dir")
	}
	return text, err
}
