package commands

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestResizeAddsToThePresentSize(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers b,c --witnesses a", 0, "")
		o.do("volume resize db +1M --dry-run", 0, "db would have 2MiB")
		o.do("volume resize db +1M", 0, "db has 2MiB now")
		o.do("volume resize db +512K --json", 0, `"size_bytes": 2621440`)
		o.do("volume resize db +1", term.ExitUsage, "not a multiple of 512")
		for _, size := range []string{"+", "++1M", "+-1M", "+9223372036854775000"} {
			o.do("volume resize db "+size, term.ExitUsage, "size")
		}
		o.do("volume resize none +1M", term.ExitError, `no volume "none"`)
	})
}

// deafToPatches loses the answer to each PATCH.
type deafToPatches struct{ operator }

func (d deafToPatches) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := d.operator.RoundTrip(r)
	if r.Method == http.MethodPatch {
		return nil, io.ErrUnexpectedEOF
	}
	return answer, err
}

func TestResizeWithoutAnAnswerAdvisesTheWholeSize(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB", 0, "")
		var out bytes.Buffer
		code := Run(o.T.Context(), strings.Fields("volume resize db +1M"), Env{Stdout: &out, Stderr: &out,
			Transport: func(client.Addr) http.RoundTripper { return deafToPatches{o} }})
		if code != term.ExitUnreachable || !strings.Contains(out.String(), "blockrepl volume resize db 2MiB") {
			o.T.Fatalf("exit %d, want advice with the whole size:\n%s", code, &out)
		}
		o.do("volume resize db 2MiB", 0, "db has 2MiB now")
	})
}
