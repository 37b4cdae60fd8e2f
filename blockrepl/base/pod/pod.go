// Package pod detects Kubernetes. A pod has no systemd, and the Helm chart writes its configuration, so advice for
// hosts leads nowhere there.
package pod

import "os"

// Inside reports whether the process runs in a pod.
func Inside() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" }

// Reload completes the advice to edit a server's configuration with the way to apply that edit.
func Reload(edit string) string {
	if Inside() {
		return edit + " in the Helm value servers.settings"
	}
	return edit + ", and reload the server"
}
