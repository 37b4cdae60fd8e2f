package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: check --reload. Does: fetches the running server's configuration and compares it with the file.
// Goes to: notes on the settings that a reload would not apply.

const configPath = "/v1/config"

// fixedTimeoutNote is the first line of the configuration that a server reports if its operator has set peer_timeout.
// The TOML itself cannot show that, because it also lists the keys that have their default value.
const fixedTimeoutNote = "# peer_timeout is set\n"

// register gives the routes for the configuration, for restarts and for invitations their handlers. The configuration
// contains no secrets, only the paths of key files.
func (r *reloader) register(api *admin.API) {
	api.Handle("GET "+configPath, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/toml")
		if err := encodeRunning(w, r.cfg.Load()); err != nil {
			r.log.Warn("configuration not shown", "err", err)
		}
	})
	api.Handle("GET "+restartPath, r.admission.serveRestart)
	api.Handle("POST "+client.ReconnectPath, r.admission.serveReconnect)
	api.Handle("POST /v1/invite", r.invite)
	api.Handle("POST "+client.JoinPath, r.join)
	api.Handle("POST "+client.PlanInvitePath, r.invite)
	api.Handle("POST "+client.PlanJoinPath, r.join)
}

// encodeRunning writes the running server's configuration as TOML, for decodeRunning.
func encodeRunning(w io.Writer, c *config.Config) error {
	if c.FixedTimeout {
		if _, err := io.WriteString(w, fixedTimeoutNote); err != nil {
			return err
		}
	}
	return toml.NewEncoder(w).Encode(c)
}

// PreviewReload returns a line for each setting in c that a reload of the running server would not apply.
func PreviewReload(ctx context.Context, c *config.Config) []string {
	ctx, cancel := context.WithTimeout(ctx, volumeStatusWait)
	defer cancel()
	server := client.New(c.Admin)
	running, err := RunningConfig(ctx, server)
	var st client.Status
	if err == nil {
		st, err = server.Status(ctx)
	}
	switch {
	case err == nil:
	case fault.Is[*client.NoAnswerError](err):
		return []string{fmt.Sprintf("no server answers at %s, so nobody can tell what a reload would not change; if `admin` is new in the file, the reload opens it", c.Admin)}
	default:
		return []string{"the running server has another version; its log will say what the reload did not change"}
	}
	for _, cfg := range []*config.Config{running, c} {
		cfg.MarkMemberships(func(volume string) bool { return st.Volume(volume) != nil })
	}
	left := findUnapplied(ctx, running, c, func(_ context.Context, name string) *client.VolumeStatus { return st.Volume(name) })
	return left.lines()
}

// RunningConfig fetches a server's active configuration. Keys unknown to this program are ignored, and keys
// unknown to the server keep their defaults.
func RunningConfig(ctx context.Context, a *client.Client) (*config.Config, error) {
	body, err := a.Get(ctx, configPath)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, 2*config.MaxBytes))
	if err != nil {
		return nil, fmt.Errorf("read answer of %s for %s: %w", a.Addr(), configPath, err)
	}
	return decodeRunning(string(text))
}

func decodeRunning(text string) (*config.Config, error) {
	cfg := config.Default()
	cfg.FixedTimeout = strings.HasPrefix(text, fixedTimeoutNote)
	if _, err := toml.Decode(text, cfg); err != nil {
		return nil, errors.New("the server's answer is not what this version expects; the running server may have another version than this program")
	}
	return cfg, nil
}
