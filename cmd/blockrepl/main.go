package main

import "github.com/blockrepl/blockrepl/cmd/blockrepl/commands"

// The linker sets these variables in a release build; see the Makefile.
var (
	version = "0.8.0-dev"
	commit  = ""
	date    = ""
)

func main() {
	commands.Main(version, commit, date)
}
