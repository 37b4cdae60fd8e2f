package limited

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/journal/record"
)

var rewrite = flag.Bool("rewrite", false, "write testdata/messages.bin, which must not change once it was released")

// Doors and servers are upgraded one by one, so both directions matter. The status is a released format of its own.
func TestMessagesMatchTheGoldenFile(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	messages := []any{
		&question{Ask: askServers, Version: "0.3.0", UpSeconds: 60},
		&question{Ask: askLocate, Volume: "web-1", ID: web},
		&question{Ask: askGone}, &question{Ask: askExports}, &question{Ask: askStatus}, &question{Ask: askTunnel},
		&answer{Servers: Addresses{a: {"10.0.0.1:10810"}}, Distrusted: Distrusted{Retired: []record.ServerID{b},
			Revoked: []directory.Revocation{{Role: "server", Name: "b", Until: at, Replaced: true}, {Serial: "4252", Role: "client", Name: "db", Ends: at}}}},
		&answer{Layout: door.Layout{ID: web, Master: a, Copies: []record.ServerID{a, b}, InSync: []record.ServerID{a}, Shared: true}, Current: true},
		&answer{Refused: "no", Failed: "unknown", Gone: true, Exports: []string{"web-1"}},
	}
	var sent bytes.Buffer
	for _, m := range messages {
		if err := send(&sent, m); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join("testdata", "messages.bin")
	if *rewrite {
		if err := os.WriteFile(path, sent.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(path)
	if err != nil || !bytes.Equal(sent.Bytes(), golden) {
		t.Fatalf("sent %q, want %q: %v", sent.Bytes(), golden, err)
	}
	in := bytes.NewReader(golden)
	for _, want := range messages {
		got := reflect.New(reflect.TypeOf(want).Elem()).Interface()
		if err := receive(in, got, answerMax); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("received %+v, want %+v: %v", got, want, err)
		}
	}
}

func TestDoorReadsItsSavedServers(t *testing.T) {
	c := NewCluster(Options{Data: "testdata", Seeds: func() Addresses { return Addresses{} }})
	if got, want := c.servers(), (Addresses{record.MustServerID("a"): {"10.0.0.1:10810"}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The field cut_off came with 0.5.0, after messages.bin was released.
func TestAnswerOfACutOffServerKeepsItsFormat(t *testing.T) {
	const golden = "\x00\x00\x00\x10" + `{"cut_off":true}`
	var sent bytes.Buffer
	if err := send(&sent, &answer{CutOff: true}); err != nil || sent.String() != golden {
		t.Errorf("sent %q, want %q: %v", sent.String(), golden, err)
	}
	var got answer
	if err := receive(bytes.NewBufferString(golden), &got, answerMax); err != nil || !got.CutOff {
		t.Errorf("received %+v: %v", got, err)
	}
}

// The field certain came with 0.6.0.
func TestCertainRefusalKeepsItsFormat(t *testing.T) {
	const golden = "\x00\x00\x00\x1f" + `{"refused":"no","certain":true}`
	var sent bytes.Buffer
	if err := send(&sent, &answer{Refused: "no", Certain: true}); err != nil || sent.String() != golden {
		t.Errorf("sent %q, want %q: %v", sent.String(), golden, err)
	}
}

// The question "used" came with 0.6.0.
func TestReportOfACertificateKeepsItsFormatAndFits(t *testing.T) {
	const golden = "\x00\x00\x00\x23" + `{"ask":"used","certificate":"AQID"}`
	var sent bytes.Buffer
	if err := send(&sent, &question{Ask: askUsed, Certificate: []byte{1, 2, 3}}); err != nil || sent.String() != golden {
		t.Errorf("sent %q, want %q: %v", sent.String(), golden, err)
	}
	sent.Reset()
	if err := send(&sent, &question{Ask: askUsed, Certificate: make([]byte, usedBytesMax)}); err != nil || sent.Len() > questionMax {
		t.Errorf("the longest report has %d bytes: %v", sent.Len(), err)
	}
}
