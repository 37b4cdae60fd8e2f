package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// Comes from: join.go. Does: saves the agent's state on the node's disk, and renders the server's configuration from
// that state. Goes to: the server, which can therefore start while Kubernetes does not answer.
//
//	DIR/kubernetes/state.json       state, version 1
//	DIR/kubernetes/blockrepl.toml   the configuration
//	DIR/kubernetes/server.pem       the certificate and its key
//	DIR/kubernetes/ca-cert.pem
//	DIR/server-ID                   the data directory

const stateVersion = 1

// state is what the agent saves in state.json about its server and the cluster. ID is "" until the server has
// registered.
type state struct {
	Version int    `json:"version"`
	ID      string `json:"id"`
	Node    string `json:"node"` // the node name under which the server has registered
	Door    bool   `json:"door,omitempty"`
	// Drained is set while the server is being drained at the agent's request. The agent undoes only such a drain,
	// never an operator's.
	Drained bool `json:"drained,omitempty"`
	// Cordoned is set while the server is cordoned at the agent's request. The agent undoes only such a cordon, never
	// an operator's.
	Cordoned bool              `json:"cordoned,omitempty"`
	Place    map[string]string `json:"place"`
	Tags     []string          `json:"tags,omitempty"`
	Servers  registry          `json:"servers"` // the cluster's servers, except the retired ones
}

func (o *options) file(name string) string  { return filepath.Join(o.dir, "kubernetes", name) }
func (o *options) dataDir(id string) string { return filepath.Join(o.dir, "server-"+id) }
func (o *options) adminSocket() string      { return "unix:" + filepath.Join(o.runDir, "admin.sock") }

func loadState(path string) (s state, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	switch {
	case err == nil && s.Version > stateVersion:
		return s, fmt.Errorf("%s has version %d, and this program reads %d: use the newer image again", path, s.Version, stateVersion)
	case err == nil && !validID(s.ID):
		err = fmt.Errorf("%q is no server's id", s.ID)
	}
	if err != nil {
		return s, fmt.Errorf("read %s: %w; if it is damaged, delete it: the node's name leads to its server too", path, err)
	}
	return s, nil
}

func (a *agent) saveState() error {
	a.state.Version = stateVersion
	text, err := json.MarshalIndent(a.state, "", "  ")
	if err == nil {
		_, err = a.write("state.json", text, os.Getuid())
	}
	return err
}

// write replaces one of the agent's files, unless the file has that content already, and gives it to the user owner.
// The directory still belongs to the agent, so that the unprivileged server cannot plant links in it.
func (a *agent) write(name string, content []byte, owner int) (changed bool, err error) {
	path := a.file(name)
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return false, err
	}
	if was, err := os.ReadFile(path); err != nil || !bytes.Equal(was, content) {
		if err := atomicfile.Write(atomicfile.Host{}, path, content); err != nil {
			return false, err
		}
		changed = true
	}
	return changed, os.Lchown(path, owner, -1)
}

// makeDirs makes directories that belong to the server's user.
func (a *agent) makeDirs(dirs ...string) error {
	for _, dir := range dirs {
		if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if err := os.Lchown(dir, a.user, -1); err != nil {
			return err
		}
	}
	return nil
}

// ownKeys lists the keys of the configuration that the agent sets.
var ownKeys = []string{"cluster", "id", "data", "door", "nbd", "admin", "peers", "metrics", "place", "peer_tls", "server", "volume"}

// parseSettings parses the TOML that the operator adds to the server's configuration, and rejects the keys that the
// agent sets. The server validates everything else.
func parseSettings(text string) (map[string]any, error) {
	settings := map[string]any{}
	if _, err := toml.Decode(text, &settings); err != nil {
		return nil, fmt.Errorf("the value servers.settings: %w", err)
	}
	for _, key := range ownKeys {
		if _, ok := settings[key]; ok {
			return nil, fmt.Errorf("the value servers.settings: remove the key %q, which the chart manages", key)
		}
	}
	return settings, nil
}

// configuration renders the server's configuration file, blockrepl.toml.
func configuration(o *options, at addresses, s *state) ([]byte, error) {
	servers := registry{}
	maps.Copy(servers, s.Servers)
	servers.register(s.ID, entry{Node: o.node, Addr: hostPort(at.peers, o.port), Door: s.Door}) // the node's address may be new
	var tables []map[string]any
	for _, id := range slices.Sorted(maps.Keys(servers)) {
		if e := servers[id]; e.Addr != "" {
			tables = append(tables, map[string]any{"id": id, "addr": e.Addr, "door": e.Door})
		}
	}
	keys := map[string]any{
		"cluster": o.cluster, "id": s.ID, "data": o.dataDir(s.ID), "door": s.Door, "place": s.Place, "server": tables,
		"nbd": []string{"unix:" + filepath.Join(o.runDir, "nbd.sock")}, "admin": o.adminSocket(), "metrics": hostPort(at.node, o.metricsPort),
		"peer_tls": map[string]string{"cert": o.file(serverFile), "key": o.file(serverFile), "ca": o.file(caFile)},
	}
	maps.Copy(keys, o.settings)
	if len(s.Tags) > 0 {
		keys["tags"] = s.Tags
	}
	text := bytes.NewBufferString("# blockrepl-agent writes this file. To change it, set the chart's value servers.settings.\n")
	err := toml.NewEncoder(text).Encode(keys)
	return text.Bytes(), err
}
