package setup

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"text/template"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// configTemplate renders the configuration of .Self. Trailing comments are aligned afterwards.
var configTemplate = template.Must(template.New("").Parse(`# Server {{.Self.ID}}, as "blockrepl setup" wrote it. The other servers' files differ in id and
# addresses. After a change: systemctl reload blockrepl, whose log names what needs a restart.
# all-keys.toml among the examples has every key.
cluster = "{{.Cluster}}"
id      = "{{.Self.ID}}"
data    = "/var/lib/blockrepl" # also holds the volumes, unless there are disks: blockrepl disk add
{{- if .Self.Door}}
door    = true # holds no volumes, and serves those of the others
{{- else if not .Open}}
# To accept clients on hosts without a door, add "{{.Self.At "10809"}}". See [nbd_tls] first.
{{- end}}
nbd     = [{{if .Open}}"{{.Self.At "10809"}}", {{end}}"127.0.0.1:10809"{{if .Systemd}}, "unix:/run/blockrepl/nbd.sock"{{end}}]
{{if .Systemd}}admin   = "unix:/run/blockrepl/admin.sock" # commands, for root{{else}}admin   = "127.0.0.1:10811" # commands, for root and the server's user{{end}}
metrics = "{{.Self.At "10812"}}" # status for monitoring, read-only
# Name your monitoring hosts, which then see all volumes' names:
# metrics_from = ["10.0.0.9"]
{{- if .PeerTimeout}}
peer_timeout = "{{.PeerTimeout}}" # the same on every server
{{- end}}
{{- with .Shared.Moves}}
moves_per_cluster = {{.}}
{{- end}}
{{- with .Shared.Balance}}
balance = "{{.}}"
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

// serverPlan is the data from which the template configTemplate renders one server's configuration.
type serverPlan struct {
	*Plan
	Self        Host
	Servers     []config.Server
	PeerTimeout string        // "": the default
	Shared      config.Shared // cluster-wide settings
}

// Open reports whether the server accepts NBD clients from other hosts, for the template.
func (s *serverPlan) Open() bool {
	return s.OpenNBD && !s.Self.Door && !client.Addr(s.Self.At("10809")).Local()
}

// config renders and validates a host's configuration.
func (p *Plan) config(self Host) (string, error) {
	s := serverPlan{Plan: p, Self: self, Shared: config.Shared{Mode: "allow", CA: config.SharedCA}}
	for _, h := range p.Hosts {
		s.Servers = append(s.Servers, config.Server{ID: h.ID, Addr: client.Addr(h.At(client.PeersPort)), Door: h.Door})
	}
	return s.text()
}

func (s *serverPlan) text() (string, error) {
	var b strings.Builder
	if err := configTemplate.Execute(&b, s); err != nil {
		return "", fmt.Errorf("setup: %w", err)
	}
	text := alignComments(b.String())
	_, err := ParseConfig(text)
	return text, err
}

// ParseConfig parses, completes and validates the text of a configuration.
func ParseConfig(text string) (*config.Config, error) {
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
