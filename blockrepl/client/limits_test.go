package client

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestServerWithoutLimitsIsNamedAsOlder(t *testing.T) {
	body := `{"error":"json: unknown field \"iops\"","code":"` + CodeBadRequest + `"}`
	err := refusal(&http.Response{Body: io.NopCloser(strings.NewReader(body))})
	if e, ok := errors.AsType[*CommandError](err); !ok || e.Code != CodeRefused || !strings.Contains(e.Text, "no iops or bandwidth") {
		t.Errorf("got %v", err)
	}
}
