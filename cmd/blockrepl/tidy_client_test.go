package main

import (
	"go/parser"
	"go/token"
	"slices"
	"strings"
	"testing"
)

// Commands reach a running server through package client alone, as another program would. The other allowed
// imports parse arguments and format output.
func TestTidyCommandsAskByTheClientAlone(t *testing.T) {
	allowed := []string{"blockrepl/client", "blockrepl/core/placement", "blockrepl/core/roster", "cmd/blockrepl/config", "cmd/blockrepl/term"}
	for _, name := range []string{"admin", "status", "status_server", "status_cluster", "status_watch", "events", "balance", "heal", "moves", "server_drain", "promote", "forget", "resolve", "resize", "set", "member", "init", "verify", "progress", "journal_running"} {
		f, err := parser.ParseFile(token.NewFileSet(), name+".go", nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range f.Imports {
			if ours := strings.Trim(i.Path.Value, `"`); strings.HasPrefix(ours, module+"/") && !slices.Contains(allowed, strings.TrimPrefix(ours, module+"/")) {
				t.Errorf("%s.go imports %s", name, ours)
			}
		}
	}
}
