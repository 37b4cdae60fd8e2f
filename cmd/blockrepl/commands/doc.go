// Package commands implements the command line of blockrepl.
//
// Each command has a file of its name with its help text, flags and output; app.go lists them. Most send
// one request to a running server, which admin.go selects.
package commands
