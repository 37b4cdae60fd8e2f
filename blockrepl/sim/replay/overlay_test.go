package main

import (
	"os"
	"strings"
	"testing"
)

func TestEditsFitTheInstalledGo(t *testing.T) {
	at, err := locate()
	if err != nil {
		t.Skip(err)
	}
	if _, err := edited(at); err != nil {
		t.Fatal(err)
	}
}

func TestEditThatMissesIsRefused(t *testing.T) {
	e := edit{"a.go", 2, "old", "new"}
	if got, err := e.apply("old, old"); got != "new, new" || err != nil {
		t.Errorf("got %q, %v, want both replaced", got, err)
	}
	for _, text := range []string{"", "old", "old, old, old"} {
		if _, err := e.apply(text); err == nil || !strings.Contains(err.Error(), "a.go") {
			t.Errorf("%q: got %v, want an error that names the file", text, err)
		}
	}
}

// If the module were renamed, virtual time would stand still behind its mutexes, but only in rare plans.
func TestRuntimeNamesTheModule(t *testing.T) {
	for file, want := range map[string]string{
		"runtime.go.txt":  `"github.com/blockrepl/"`,
		"../../../go.mod": "module github.com/blockrepl/",
	} {
		if text, err := os.ReadFile(file); !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q (%v)", file, want, err)
		}
	}
}
