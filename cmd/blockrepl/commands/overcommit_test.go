package commands

import (
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

func TestOvercommitFollowsAReloadUnlessItsVariableIsSet(t *testing.T) {
	s := startReloadable(t, cmdtest.PKI(t, "lab", "server-a"), "")
	want := func(limit float64) {
		t.Helper()
		st, err := client.New(client.Addr(s.admin)).ClusterStatus(t.Context(), "")
		if err != nil || len(st.Servers[0].Disks) == 0 || st.Servers[0].Disks[0].Overcommit != limit {
			t.Fatalf("got %+v, %v, want the limit %g", st.Servers, err, limit)
		}
	}
	want(0)
	for _, step := range []struct {
		line  string
		limit float64
	}{{"overcommit = 1.5", 1.5}, {"overcommit = 2", 2}, {"overcommit = -1", 2}, {"", 0}} {
		s.configure(step.line, "")
		s.reload()
		want(step.limit)
	}
	s.Stop(t, syscall.SIGTERM)
	s.start(config.EnvPrefix + "OVERCOMMIT=3")
	s.configure("overcommit = 2", "")
	s.reload()
	want(3)
	s.end()
}

func TestBadOvercommitOptionIsRefused(t *testing.T) {
	for value, want := range map[string]string{"150%": "want a number", "150": "up to 100", "NaN": "up to 100"} {
		code, out, errs := runHere(t, "check", "--cluster", "lab", "--id", "a", "--data", t.TempDir(), "--overcommit", value)
		if code == term.ExitOK || !strings.Contains(out+errs, want) {
			t.Errorf("%s: exit %d, want a refusal with %q:\n%s%s", value, code, want, out, errs)
		}
	}
}
