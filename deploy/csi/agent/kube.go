package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the pod's service account. Does: reads Nodes and the DaemonSet, and reads and updates the registry's
// ConfigMap and the CA's Secret. Goes to: join.go, retire.go and upgrade_lock.go.

// The objects that the chart creates. The agents may touch no others, and can create none.
const (
	registryName  = "blockrepl-servers"
	caName        = "blockrepl-ca"
	daemonSetName = "blockrepl-server"
)

// ownServerKey is a key in the registry's ConfigMap. Its value names one node that has a server from a package, outside
// the chart. The key is too long to be mistaken for a server's id.
const ownServerKey = "node-with-own-server"

// kube is a client of the Kubernetes API, with the calls that the agent needs.
type kube struct{ *kubeapi.Client }

// path returns the API path of an object in the pod's namespace.
func (k *kube) path(kind, name string) string {
	return "/api/v1/namespaces/" + k.Namespace + "/" + kind + "/" + name
}

// node returns a Node, or nil if the API server itself says that there is none.
func (k *kube) node(ctx context.Context, name string) (*node, error) {
	n := new(node)
	err := k.Get(ctx, "/api/v1/nodes/"+url.PathEscape(name), n)
	if e, ok := errors.AsType[*kubeapi.Error](err); ok && e.Code == http.StatusNotFound && e.Details.Name == name {
		return nil, nil
	}
	return n, err
}

var (
	// errDismissed means that the chart is uninstalled, or that this pod's grace period has been over for a minute. In
	// both cases the API server refuses the pod's token. That refusal is the only sign that somebody has shortened the
	// grace period, because kubelet sends no second signal.
	errDismissed = errors.New("this pod is no longer wanted: the chart is uninstalled, or the pod's grace period is over")
	// errTokenExpired means that the service account's token has expired. Kubelet does not renew the token of a
	// terminating pod.
	errTokenExpired = errors.New("this pod's token has ended")
)

func (k *kube) daemonSet(ctx context.Context) (kubeapi.DaemonSet, error) {
	set, err := k.DaemonSet(ctx, daemonSetName)
	refused := kubeapi.HasCode(err, http.StatusUnauthorized)
	switch {
	case refused && k.tokenExpired():
		return set, errTokenExpired
	case refused, kubeapi.HasCode(err, http.StatusNotFound), kubeapi.HasCode(err, http.StatusForbidden), !set.Metadata.DeletionTimestamp.IsZero():
		return set, errDismissed
	}
	return set, err
}

// tokenExpired reports whether the service account's token has expired. It allows for a local clock that is a minute
// late.
func (k *kube) tokenExpired() bool {
	token, _ := os.ReadFile(k.TokenFile) // ignore an error, because Get has just read this file
	parts := strings.Split(string(token), ".")
	if len(parts) != 3 {
		return false
	}
	var claims struct{ Exp int64 }
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	return err == nil && json.Unmarshal(text, &claims) == nil && claims.Exp != 0 && time.Until(time.Unix(claims.Exp, 0)) < time.Minute
}

// editRegistry applies edit to the registry, and returns the result.
func (k *kube) editRegistry(ctx context.Context, edit func(registry) error) (registry, error) {
	var r registry
	_, err := kubeapi.Update(ctx, k.Client, k.path("configmaps", registryName), func(data map[string]string) (map[string]any, error) {
		r = parseRegistry(data)
		err := edit(r)
		return r.changesTo(data), err
	})
	return r, err
}

// ownServerNode returns the node that the registry's ConfigMap names as having its own server, outside the chart. If
// the ConfigMap names no node that still exists, ownServerNode records name there, unless name is "", and returns name.
func (k *kube) ownServerNode(ctx context.Context, name string) (string, error) {
	var found string
	_, err := kubeapi.Update(ctx, k.Client, k.path("configmaps", registryName), func(data map[string]string) (map[string]any, error) {
		found = data[ownServerKey]
		if found != "" {
			if n, err := k.node(ctx, found); err != nil || n != nil {
				return nil, err
			}
		}
		found = name
		if name == "" {
			return nil, nil
		}
		return map[string]any{ownServerKey: name}, nil
	})
	return found, err
}
