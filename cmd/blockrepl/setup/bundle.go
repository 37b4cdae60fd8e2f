package setup

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Bundle returns the path of the file that sets up host h. The file holds the host's configuration, and then its keys
// as PEM blocks.
func (p *Plan) Bundle(h Host) string {
	return filepath.Join(p.Certs(), "server-"+h.ID+".setup")
}

// InstallBundle installs a bundle that setup wrote on the first host. If dir is "", it uses the same directory as
// that host. It returns the configuration in the bundle, and the path that it gets.
func InstallBundle(path, dir string, choice DiskChoice, dryRun bool) (*config.Config, string, error) {
	text, err := config.ReadText(path)
	if err != nil {
		return nil, "", term.Usagef("setup: %w", err)
	}
	at := strings.Index(text, "-----BEGIN ")
	if at < 0 {
		return nil, "", term.Usagef("setup: %s is not a file that `blockrepl setup` made for another host: it has no keys", path)
	}
	keys := text[at:]
	text = text[:at]
	cfg, err := ParseConfig(text)
	if err != nil {
		return nil, "", err
	}
	if dir == "" {
		dir = filepath.Dir(filepath.Dir(cfg.PeerTLS.Cert))
	} else if text, err = withKeysIn(dir, text, cfg); err != nil {
		return nil, "", err
	}
	configFile := filepath.Join(dir, "blockrepl.toml")
	if err := cmp.Or(absent(configFile), absent(filepath.Join(dir, "pki"))); err != nil {
		return nil, "", err
	}
	taken, err := choice.Choose(cfg.Door)
	if err == nil {
		text, err = withDisks(text, taken)
	}
	if err == nil {
		cfg, err = ParseConfig(text)
	}
	if err == nil && !dryRun {
		err = install(dir, text, []byte(keys), taken)
	}
	return cfg, configFile, err
}

// withKeysIn rewrites the text of cfg so that it names the keys that install writes below dir.
func withKeysIn(dir, text string, cfg *config.Config) (string, error) {
	pki, err := filepath.Abs(filepath.Join(dir, "pki"))
	if err != nil {
		return "", fmt.Errorf("setup: --dir: %w", err)
	}
	// Keep the file's spelling of the directory, which filepath.Dir would clean.
	old := strings.TrimSuffix(cfg.PeerTLS.Cert, filepath.Base(cfg.PeerTLS.Cert))
	for _, name := range keyFiles {
		text = strings.ReplaceAll(text, `"`+old+name+`"`, strconv.Quote(filepath.Join(pki, name)))
	}
	if cfg, err = ParseConfig(text); err == nil && filepath.Dir(cfg.PeerTLS.Cert) != pki {
		err = term.Usagef("setup: the file's [peer_tls] was edited, so --dir cannot change its paths; omit --dir")
	}
	return text, err
}
