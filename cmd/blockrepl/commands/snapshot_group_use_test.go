package commands

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// atGroup runs f with the volumes db and log. They held "monday" at the group snapshot both, and hold "friday" now.
func atGroup(t *testing.T, f func(o operator)) {
	atCluster(t, func(o operator) {
		for _, name := range []string{"db", "log"} {
			o.do("volume create "+name+" 1MiB", 0, "")
			o.PutDay(name, "monday", "apart")
			o.settle()
		}
		o.do("snapshot create db@both log@both", 0, "")
		o.PutDay("db", "friday", "later")
		o.PutDay("log", "friday", "later")
		f(o)
	})
}

func TestGroupIsRolledBackOnlyIfEveryVolumeCanBe(t *testing.T) {
	atGroup(t, func(o operator) {
		o.do("snapshot rollback db@apart log@apart --yes", term.ExitRefused, "one command for each")
		o.do("snapshot rollback db@both db@both --yes", term.ExitUsage, "named twice")
		o.do("snapshot rollback db@both vol0@both --yes", term.ExitUsage, "no volume was changed")
		o.do("snapshot rollback db@both log@both", term.ExitUsage, "add --yes")
		o.do("snapshot rollback db@both log@both --dry-run", 0, "log would go back to both")
		writer := o.ConnectTo(0, "log")
		writer.Write(0, []byte("friday"))
		o.do("snapshot rollback db@both log@both --yes", term.ExitRefused, "no volume was changed")
		o.WantDay(0, "db", "friday")
		writer.Leave()
		writer.Close()
		o.settle()

		wantAll(o.T, o.do("snapshot rollback db@both log@both --yes", 0, ""), "snapshot rollback db@", "snapshot rollback log@")
		o.WantDay(0, "db", "monday")
		o.WantDay(0, "log", "monday")
	})
}

func TestGroupIsClonedOnlyIfEveryVolumeCanBe(t *testing.T) {
	atGroup(t, func(o operator) {
		o.do("volume clone db@both x log@apart y", term.ExitRefused, "one command for each")
		o.do("volume clone db@both x log@both vol0", term.ExitRefused, "no volume was changed")
		o.do("volume clone db@both x log@both x", term.ExitUsage, "two clones")
		o.do("volume clone db@both x log@both", term.ExitUsage, "left over")
		var plans []client.CloneReport
		if out := o.do("volume clone db@both x log@both y --dry-run --json", 0, ""); json.Unmarshal([]byte(out), &plans) != nil || len(plans) != 2 {
			o.T.Errorf("got %s, want a list of two reports", out)
		}
		o.do("volume show x", term.ExitError, "")

		o.do("volume clone db@both x log@both y", 0, "y holds what log held")
		o.WantDay(0, "x", "monday")
		o.WantDay(0, "y", "monday")
	})
}

// meddler calls meddle before the first request that changes a volume.
type meddler struct {
	operator
	meddle func()
}

func (m *meddler) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPost && m.meddle != nil {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if !bytes.Contains(body, []byte(`"dry_run":true`)) {
			m.meddle()
			m.meddle = nil
		}
	}
	return m.operator.RoundTrip(r)
}

func TestGroupStopsAtASnapshotThatIsTakenAnewAfterTheCheck(t *testing.T) {
	for line, rest := range map[string]string{
		"snapshot rollback db@both log@both --yes": "blockrepl snapshot rollback log@both",
		"volume clone db@both x log@both y":        "blockrepl volume clone log@both y",
	} {
		atGroup(t, func(o operator) {
			m := &meddler{o, func() {
				o.settle()
				o.Must(o.Operator(0).Snapshot(o.T.Context(), "log", client.SnapshotRequest{Name: "both", Remove: true}))
				o.Must(o.Operator(0).Snapshot(o.T.Context(), "log", client.SnapshotRequest{Name: "both"}))
			}}
			var out bytes.Buffer
			code := Run(o.T.Context(), strings.Fields(line), Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return m }})
			if code != term.ExitError {
				o.T.Errorf("%s: exit %d", line, code)
			}
			wantAll(o.T, out.String(), "1 of 2 volumes are done", rest)
			o.WantDay(0, "log", "friday")
		})
	}
}
