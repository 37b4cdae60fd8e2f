package main

import "github.com/blockrepl/blockrepl/cmd/blockrepl/commands"

// The linker stamps these: see the Makefile.
var (
	version = "0.5.0-dev"
	commit  = ""
	date    = ""
)

func main() {
	commands.Main(version, commit, date)
}
