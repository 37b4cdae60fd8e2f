// Package pod detects Kubernetes. A pod has no systemd, and the Helm chart writes its configuration, so advice for
// hosts leads nowhere there.
package pod

import "os"

// Inside reports whether the process runs in a pod.
func Inside() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" }
