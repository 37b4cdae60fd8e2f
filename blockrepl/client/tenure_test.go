package client

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

var tenureBegins = time.Unix(1800000000, 0)

func notPermitted(format string, args ...any) error {
	return &nbdclient.Refusal{Kind: nbdclient.NotPermitted, Text: fmt.Sprintf(format, args...)}
}

// tokenServer checks only tokens, names no generation, and takes each opened export for one that writes.
type tokenServer struct {
	newest uint64
	opened []ExportName
}

func (s *tokenServer) open(probe string, name ExportName) (nbdclient.Export, error) {
	lowest := name.Token
	if _, token, ok := strings.Cut(probe, "token="); ok {
		fmt.Sscan(token, &lowest)
	}
	switch {
	case lowest < s.newest:
		return nbdclient.Export{}, notPermitted(OldTokenText+", with which", lowest, s.newest)
	}
	s.newest, s.opened = name.Token, append(s.opened, name)
	return nbdclient.Export{Description: DescriptionPrefix + "vol0"}, nil
}

func TestTenureWithoutAGenerationAsksForOneTakeoverAndYieldsToANamesake(t *testing.T) {
	var s tokenServer
	first := NewTenure(true)
	connect := func(tenure *Tenure, after time.Duration) error {
		return tenure.Connect(ExportName{Volume: "vol0"}, tenureBegins.Add(after), s.open)
	}
	if err := connect(first, 0); err != nil {
		t.Fatal(err)
	}
	saved := first.Save()
	restarted := InheritTenure(saved)
	if err := errors.Join(connect(first, time.Hour), connect(restarted, time.Minute)); err != nil {
		t.Fatal(err)
	}
	for i, name := range s.opened {
		if name.Takeover != (i == 0) || i > 0 && name.Token <= s.opened[i-1].Token {
			t.Errorf("connection %d of %v", i, s.opened)
		}
	}
	namesake := NewTenure(false)
	if err := connect(namesake, 2*time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, tenure := range []*Tenure{restarted, InheritTenure(saved)} {
		if err := connect(tenure, 2*time.Hour); !errors.Is(err, ErrLost) || !errors.Is(err, ErrReplaced) {
			t.Errorf("after a namesake: got %v, want ErrLost and ErrReplaced", err)
		}
	}
}

// The kernel keeps the connection of the earlier process, whose token is higher if the clock has gone back.
func TestRestartedProcessPassesTheTokensOfItsOwnTenure(t *testing.T) {
	const saved = 1900000000000000123
	tenure, s := InheritTenure(fmt.Sprintf(tenureFormat, saved, 40)), tokenServer{}
	for _, s.newest = range []uint64{saved + 5*tokenStep, saved + 9*tokenStep} {
		if err := tenure.Connect(ExportName{Volume: "vol0"}, tenureBegins, s.open); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLostTenureAsksNoServerAgain(t *testing.T) {
	tenure, calls := InheritTenure("tenure 1 token 1800000000000000123 since 40"), 0
	for range 2 {
		err := tenure.Connect(ExportName{Volume: "vol0"}, tenureBegins, func(_ string, name ExportName) (nbdclient.Export, error) {
			calls++
			if name.Since != 40 || name.Token%tokenStep != 1800000000000000123%tokenStep {
				t.Errorf("the saved tenure continues as %s", name)
			}
			return nbdclient.Export{}, notPermitted("not permitted: "+OldTokenText+TakenText, name.Token, name.Token+1, `db "2"`)
		})
		if taken, ok := errors.AsType[*TakenError](err); !ok || taken.By != `db "2"` || !errors.Is(err, ErrLost) || !errors.Is(err, ErrHeld) {
			t.Errorf("got %v", err)
		}
	}
	if calls != 1 {
		t.Errorf("%d servers were asked, want 1", calls)
	}
}

func TestImplausibleTokensAreNotRaised(t *testing.T) {
	const future = 1900000000000000000
	older := func(name string, newest uint64) string {
		return fmt.Sprintf(OldTokenText+", with which client %q has written already", 5, newest, name)
	}
	for _, tt := range []struct {
		text string
		want uint64 // at least; 0: not raised
	}{
		{older("token 7 is older than 8", future), future},
		{older("db1", math.MaxInt64), math.MaxInt64},
		{older("db1", math.MaxInt64+1), 0},
		{"not permitted: " + older("db1", future), future},
		{"token 5 is older than 4", 0},
		{"token 5 is older than 99999999999999999999", 0},
		{"token 5 is older than", 0},
		{"not permitted: option \"token 5\"", 0},
		{"", 0},
	} {
		tenure, calls := NewTenure(false), 0
		err := tenure.Connect(ExportName{}, tenureBegins, func(string, ExportName) (nbdclient.Export, error) {
			if calls++; calls == 1 {
				return nbdclient.Export{}, notPermitted("%s", tt.text)
			}
			return nbdclient.Export{}, nil
		})
		if raised := err == nil; raised != (tt.want > 0) || tenure.Token() <= tt.want {
			t.Errorf("%q: raised %v to %d, want above %d", tt.text, raised, tenure.Token(), tt.want)
		}
	}
}
