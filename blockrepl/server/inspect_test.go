package server_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// stuck is an HTTP client that reads one line and then blocks until released.
type stuck struct {
	*httptest.ResponseRecorder
	once    sync.Once
	reached chan struct{}
	resume  chan struct{}
}

func (s *stuck) Write(p []byte) (int, error) {
	s.once.Do(func() { close(s.reached); <-s.resume })
	return s.ResponseRecorder.Write(p)
}

// The program stops the server before its admin address. A journal show that was under
// way then held an iterator of the database that was closed, which panics.
func TestStopWhileAClientReadsTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		w := c.Connect(0, "db1")
		r := servertest.Seeded(t)
		for i := range int64(64) {
			w.Write(i*65536, servertest.Noise(r, 65536))
		}
		asker := &stuck{ResponseRecorder: httptest.NewRecorder(), reached: make(chan struct{}), resume: make(chan struct{})}
		ended := make(chan any, 1)
		h := servertest.APIOf(c.Servers[0])
		go func() {
			defer func() { ended <- recover() }()
			h.ServeHTTP(asker, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/volumes/vol0/journal?data=1", nil))
		}()
		<-asker.reached
		s := c.Servers[0]
		c.Servers[0] = nil
		func() {
			defer func() {
				if p := recover(); p != nil {
					t.Errorf("Stop beside a journal show panics: %v", p)
				}
			}()
			if err := s.Stop(context.Background(), false); err != nil {
				t.Errorf("Stop beside a journal show: %.300v", err)
			}
		}()
		close(asker.resume)
		if p := <-ended; p != nil {
			t.Errorf("the asker's handler panicked: %.300v", p)
		}
		if n := bytes.Count(asker.Body.Bytes(), []byte("\n")); n < 64 {
			t.Logf("the asker got %d lines, status %d", n, asker.Code)
		}
	})
}

// Bug: a running server ignored the end of the requested range of a quarantine.
func TestQuarantineListingHonorsItsRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		c.keepRecords(0)
		writeEight(c.Connect(0, "db1"))
		v := c.Vol(0)
		c.Await(0, "applied", func(s VolumeStatus) bool { return s.Applied == s.Last })
		after, err := v.Journal().Position(4)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := v.Journal().Write(journal.Batch{Cut: &journal.Cut{After: after, Quarantine: "q"}}); err != nil {
			t.Fatal(err)
		}
		for query, want := range map[string]int{"": int(c.Status(0).Last) - 4, "&from=6&to=7": 2, "&to=5": 1, "&from=8": int(c.Status(0).Last) - 7} {
			w := httptest.NewRecorder()
			servertest.APIOf(c.Servers[0]).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/volumes/vol0/journal?quarantine=q"+query, nil))
			if got := bytes.Count(w.Body.Bytes(), []byte("\n")); got != want || w.Code != http.StatusOK {
				t.Errorf("%q: status %d, %d records, want %d", query, w.Code, got, want)
			}
		}
	})
}

func TestJournalEndpointListsRecords(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.Start(0)
	c.keepRecords(0)
	cl := c.Connect(0, "client")
	p := bytes.Repeat([]byte("abc"), 1000)
	cl.Write(512, p)
	cl.Write(0, make([]byte, 4096))
	rec := httptest.NewRecorder()
	servertest.APIOf(c.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/v1/volumes/vol0/journal?data=1", nil))
	var kinds []string
	for lines := bufio.NewScanner(rec.Body); lines.Scan(); {
		var j client.JournalRecord
		if err := json.Unmarshal(lines.Bytes(), &j); err != nil {
			t.Fatalf("%q: %v", lines.Text(), err)
		}
		kinds = append(kinds, j.Kind)
		if int(j.Seq) != len(kinds) {
			t.Errorf("line %d is record %d", len(kinds), j.Seq)
		}
		if j.Kind == "write" && (!bytes.Equal(j.Data, p) || j.Offset != 512 || j.Length != 3000 || j.Codec != "s2" || j.StoredBytes >= 3000) {
			t.Errorf("write: %+v", j)
		}
	}
	if got := strings.Join(kinds, " "); got != "epoch mark write zero" {
		t.Errorf("kinds: %s", got)
	}
	info, _ := servertest.Ask[client.JournalInfo](t, c.Servers[0], "GET", "/v1/volumes/vol0/journal/info", "")
	if info.First != 1 || info.Last != 4 {
		t.Errorf("info: %+v", info)
	}
	rep, _ := servertest.Ask[client.JournalVerify](t, c.Servers[0], "GET", "/v1/volumes/vol0/journal/verify", "")
	if rep.Records != 4 || rep.Damaged != 0 {
		t.Errorf("verify: %+v", rep)
	}
	rec = httptest.NewRecorder()
	servertest.APIOf(c.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/v1/volumes/vol0/journal?raw=1&from=3&to=4", nil))
	var seqs []record.Seq
	for rest := rec.Body.Bytes(); len(rest) > 0; {
		var r *record.Record
		var err error
		if r, rest, err = record.DecodeNext(rest); err != nil {
			t.Fatal(err)
		}
		seqs = append(seqs, r.Seq)
	}
	if !slices.Equal(seqs, []record.Seq{3, 4}) {
		t.Errorf("raw records: %v", seqs)
	}
	for path, want := range map[string]int{
		"/v1/volumes/none/journal":               http.StatusNotFound,
		"/v1/volumes/vol0/journal?from=99":       http.StatusOK,
		"/v1/volumes/vol0/journal?from=x":        http.StatusBadRequest,
		"/v1/volumes/vol0/journal?quarantine=q1": http.StatusNotFound,
	} {
		rec := httptest.NewRecorder()
		servertest.APIOf(c.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", path, nil))
		if rec.Code != want {
			t.Errorf("GET %s: got %d %s, want %d", path, rec.Code, rec.Body, want)
		}
	}
}
