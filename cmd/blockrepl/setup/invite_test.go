package setup

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
)

// The status advises an invitation to replace a dead server, also in Kubernetes.
func TestInviteInAPodAdvisesANode(t *testing.T) {
	for host, want := range map[string]string{"": "blockrepl setup", "10.96.0.1": "kubectl delete node"} {
		t.Setenv("KUBERNETES_SERVICE_HOST", host)
		if _, _, err := keysFor(t.TempDir(), "lab", "d", "10.0.0.4:10810", cert.Limit{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the API server %q: got %v, want %q", host, err, want)
		}
	}
}
