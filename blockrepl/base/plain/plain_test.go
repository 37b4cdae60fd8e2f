package plain

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"testing"
	"time"
)

func TestOnlyUnprintableCharactersAreEscaped(t *testing.T) {
	for text, want := range map[string]string{
		`Büro "東京" a\b`:           `Büro "東京" a\b`,
		"lab\x1b[2J\nall is well": `lab\x1b[2J\nall is well`,
		"\r\t\a\x7f\"":            `\r\t\a\x7f"`,
		"\u009b2J \x9b2J":         `\u009b2J \x9b2J`,
		"\u202eevil\u2028":        `\u202eevil\u2028`,
	} {
		if got := Text(text); got != want || Text(got) != got {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestErrorIsOneLineAndKeepsItsCause(t *testing.T) {
	err := Error(fmt.Errorf("<html>\r\n  \x1b[2J: %w", io.EOF))
	if got := err.Error(); got != `<html> \x1b[2J: EOF` || !errors.Is(err, io.EOF) {
		t.Errorf("got %q", got)
	}
	if Error(nil) != nil || Error(io.EOF) != io.EOF {
		t.Error("an error that needs no escape was replaced")
	}
}

func TestCleanReachesEveryString(t *testing.T) {
	type inner struct{ Text string }
	type outer struct {
		inner
		Pointer, Nil *inner
		List         []inner
		Map          map[string]inner
		Any          any
		Time         time.Time
		private      string
	}
	now := time.Now()
	with := func(s string) outer {
		return outer{inner{s}, &inner{s}, nil, []inner{{s}}, map[string]inner{s: {s}}, []any{s, nil}, now, "\n"}
	}
	got := with("\n")
	Clean(&got)
	if want := with(`\n`); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
