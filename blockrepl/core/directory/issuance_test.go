package directory

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"
)

func onDay(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

func issuedOn(name string, first, last int) Issuance {
	return IssuanceOf(Certificate{"admin", name, "1", onDay(first)}, onDay(first), onDay(last), nil)
}

func TestExpiredCertificateLeavesTheListOnceTwoClocksAgree(t *testing.T) {
	old := issuedOn("old", 1, 10)
	start, _ := new(Metadata).Merge(EntryOf(old))
	for _, tt := range []struct {
		caDay, serverDay int
		stays            bool
	}{{100, 100, true}, {101, 101, false}, {5, 500, true}, {500, 5, true}} {
		next := issuedOn("next", tt.caDay, 900)
		entries, err := start.AddIssuance(next, onDay(tt.serverDay))
		got, _ := start.Merge(entries...)
		got, _ = got.Merge(EntryOf(old)) // from a server that was away
		if err != nil || got.Lists(old.Certificate()) != tt.stays || !got.Lists(next.Certificate()) {
			t.Errorf("%+v: got %+v, %v", tt, got.Issuances(), err)
		}
	}
}

func TestFullListOfCertificatesDropsOnlyExpiredOnes(t *testing.T) {
	var entries []Entry
	for n := range IssuancesMax {
		entries = append(entries, EntryOf(issuedOn(fmt.Sprint(n), 1, 10+n)))
	}
	full, _ := new(Metadata).Merge(entries...)
	if _, err := full.AddIssuance(issuedOn("next", 9, 900), onDay(9)); !errors.Is(err, ErrIssuancesFull) {
		t.Errorf("before any has expired: got %v", err)
	}
	next := issuedOn("next", 11, 900)
	entries, err := full.AddIssuance(next, onDay(11))
	got, _ := full.Merge(entries...)
	if err != nil || len(got.Issuances()) != IssuancesMax || !got.Lists(next.Certificate()) {
		t.Errorf("after one has expired: got %d certificates, %v", len(got.Issuances()), err)
	}
}

func TestListOfCertificatesKeepsItsFormat(t *testing.T) {
	const golden = `[{"issuance":{"id":"1 ann@example.com","version":1,"role":"admin","name":"ann@example.com","serial":"1",` +
		`"issued":"2026-01-01T00:00:00Z","begins":"2026-01-01T00:00:00Z","ends":"2026-01-09T00:00:00Z","projects":["shop"]}},` +
		`{"issuance_cutoff":{"id":"","version":7}}]`
	ann := issuedOn("ann@example.com", 1, 9)
	ann.Projects = []string{"shop"}
	want := []Entry{EntryOf(ann), EntryOf(IssuanceCutoff{Seconds: 7})}
	var got []Entry
	if err := json.Unmarshal([]byte(golden), &got); err != nil || !reflect.DeepEqual(got, want) || string(Encode(want)) != golden {
		t.Errorf("read %s, and wrote %s: %v", Encode(got), Encode(want), err)
	}
}
