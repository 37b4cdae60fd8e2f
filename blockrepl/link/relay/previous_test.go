package relay

import (
	"net/http"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// speaks is a link with a protocol version.
type speaks uint16

func (v speaks) Can(c wire.Capability) bool { return c.In(uint16(v)) }

func TestSharedPathsOfThePreviousReleaseAreTranslatedBothWays(t *testing.T) {
	for _, row := range []struct{ path, body, oldPath, oldBody, oldAnswer, arrives string }{
		{"/peer/heal/claim", `{"n":1}`, "/v1/healer", `{"claim":{"n":1},"do":"claim","from":"a"}`, `{"granted":7}`, `{"n":1}`},
		{"/peer/heal/load", `{"n":1}`, "/v1/healer", `{"do":"load","from":"a","n":1}`, "7", `{"do":"load","from":"a","n":1}`},
		{"/peer/lifecycle-uses", `{"entry":{"name":"v/1"}}`, "/v1/volumes/v%2F1/part", `{"do":"uses","entry":{"name":"v/1"}}`, `{"uses":7}`, `{"do":"uses","entry":{"name":"v/1"}}`},
		{"/peer/overcommit/try", `{}`, "/v1/overcommit", `{"do":"try"}`, "7", `{"do":"try"}`},
		{"/peer/snapshot-group/take", `{}`, "/v1/bookmarks/step", `{"do":"take"}`, "7", `{"do":"take"}`},
		{"/peer/x", `{}`, "/peer/x", `{}`, "7", `{}`},
	} {
		q := &wire.Ask{Method: http.MethodPost, Path: row.path, Body: []byte(row.body)}
		if sent, _, _ := wrapFor(speaks(wire.Version), a, q); sent != q {
			t.Errorf("%s goes to a new server as %s", row.path, sent.Path)
		}
		sent, unwrap, err := wrapFor(speaks(wire.OldestVersion), a, q)
		if err != nil || sent.Path != row.oldPath || string(sent.Body) != row.oldBody {
			t.Fatalf("%s goes to 0.4.0 as %+v, %v", row.path, sent, err)
		}
		got, wrap := unwrapFrom(speaks(wire.OldestVersion), sent)
		if got.Path != row.path || string(got.Body) != row.arrives {
			t.Errorf("%s of 0.4.0 arrives as %s %s", row.oldBody, got.Path, got.Body)
		}
		answer := wrap(&wire.Answer{Status: http.StatusOK, Body: []byte("7")})
		if back := unwrap(answer); string(answer.Body) != row.oldAnswer || string(back.Body) != "7" {
			t.Errorf("%s: the answer travels as %s, and arrives as %s", row.path, answer.Body, back.Body)
		}
		if refusal := (&wire.Answer{Status: http.StatusConflict}); wrap(refusal) != refusal || unwrap(refusal) != refusal {
			t.Errorf("%s: a refusal is translated", row.path)
		}
	}
}
