package commands

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The slave of two copies takes Repair as the choice of the master's content.
func TestVerifyOfAllVolumesDecidesNoTie(t *testing.T) {
	admin := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			var st client.ClusterStatus
			st.ClusterVolumes = make([]client.ClusterVolume, 1)
			st.ClusterVolumes[0].Name = "vol0"
			answering(st)(w, r)
			return
		}
		var q client.VerifyRequest
		if err := json.NewDecoder(r.Body).Decode(&q); err != nil || q.Repair {
			t.Errorf("the request is %+v: %v", q, err)
		}
		answering(client.VerifyReport{Volume: "vol0", DifferentBytes: 4096, Repaired: true})(w, r)
	})
	if code, _, errs := runHere(t, "volume", "scrub", "--all", "--repair", "--admin", admin); code != term.ExitOK {
		t.Errorf("exit status %d after a repair: %s", code, errs)
	}
}

func TestVerifyFailsIfACopyWasNotChecked(t *testing.T) {
	copies := []client.VerifiedCopy{{Server: "a"}, {Server: "b", Skipped: "its copy is failed"}}
	for _, r := range []client.VerifyReport{{Copies: copies}, {Copies: copies, DifferentBytes: 4096, Repaired: true}} {
		code, _, errs := runHere(t, "volume", "scrub", "vol0", "--repair", "--admin", adminServer(t, answering(r)))
		if code != term.ExitUnhealthy || !strings.Contains(errs, "the data on b was not checked") {
			t.Errorf("exit status %d for %+v: %s", code, r, errs)
		}
	}
}
