package relay

import (
	"net/http"
	"strings"
	"testing"
)

// An answer that would not fit into memory, or into a frame, is an error and no half of it.
func TestOversizedAnswerIsRefused(t *testing.T) {
	w := &answerWriter{header: http.Header{}}
	part := make([]byte, answerMax/2+1)
	for i, want := range []bool{true, true, false} {
		if _, err := w.Write(part); (err == nil) != want {
			t.Errorf("part %d is taken: %v, want %v", i, err, want)
		}
	}
}

func TestSplitName(t *testing.T) {
	for path, want := range map[string]string{
		"/v1/x?errand=a-1": "/v1/x a-1", "/v1/x?seq=1&errand=a-1": "/v1/x?seq=1 a-1", "/v1/x?errand=a&seq=1": "/v1/x?errand=a&seq=1 ",
		"/v1/x": "/v1/x ", "errand=": "errand= ",
	} {
		if plain, name := splitName(path); strings.Join([]string{plain, name}, " ") != want {
			t.Errorf("%q is %q and %q, want %q", path, plain, name, want)
		}
	}
}
