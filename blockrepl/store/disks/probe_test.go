package disks

import (
	"strings"
	"syscall"
	"testing"
)

func TestAdviceForAFailedDiskSuitsAHostOrAPod(t *testing.T) {
	for _, c := range []struct {
		kubernetes string
		err        error
		want       string
	}{
		{"", syscall.EROFS, "systemctl edit"},
		{"", syscall.EACCES, "chown -R blockrepl /srv/one"},
		{"10.96.0.1", syscall.EROFS, "servers.volumeMounts"},
		{"10.96.0.1", syscall.EACCES, "chown -R 65532 /srv/one"},
	} {
		t.Setenv("KUBERNETES_SERVICE_HOST", c.kubernetes)
		if got := new(Set).failure(&Config{Name: "one", Path: "/srv/one"}, c.err); !strings.Contains(got.Next, c.want) {
			t.Errorf("%v: got %q, want %q", c.err, got.Next, c.want)
		}
	}
}
