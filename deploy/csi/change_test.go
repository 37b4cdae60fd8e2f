package main

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// oneAnswer answers every request with its value.
type oneAnswer struct{ value any }

func (a oneAnswer) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(w).Encode(a.value)
	return w.Result(), err
}

func TestChangeOfOptionsLogsWhatItDeletes(t *testing.T) {
	list := client.BookmarkList{History: map[string]client.HistoryStatus{"a": {WantedSeconds: 24 * 3600, Since: time.Now().Add(-5 * time.Hour)}}}
	for history, deletes := range map[string]bool{"1h": true, "7d": false} {
		var log strings.Builder
		c := &controller{cluster: cluster{client.NewWithTransport("unix:/unused", oneAnswer{list})}, log: slog.New(slog.NewTextHandler(&log, nil))}
		p := must(parseParameters(nil, map[string]string{"history": history}))(t)
		check(t, c.change(t.Context(), &client.ClusterVolume{Name: "db"}, &p))
		if strings.Contains(log.String(), "the history from") != deletes {
			t.Errorf("history=%s: the log is %q", history, &log)
		}
	}
}
