// Package pod detects whether the process runs in Kubernetes. Advice in messages must differ there, because a pod has
// no systemd, and the Helm chart writes its configuration.
package pod

import "os"

// Inside reports whether the process runs in a pod.
func Inside() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" }

// Reload takes advice to edit a server's configuration, and appends how to apply the edit: through the Helm values in a
// pod, and otherwise by reloading the server.
func Reload(edit string) string {
	if Inside() {
		return edit + " in the Helm value servers.settings"
	}
	return edit + ", and reload the server"
}
