// Package commands implements the command line of blockrepl.
//
// A command is a noun and a verb, and has a file with its help text, flags and output. Most send one request to a
// running server, which admin.go selects. [Run] takes a line through these steps:
//
//	line.go     sorts the words into command, options and arguments
//	tree.go     finds the command; guess.go suggests one if there is none, and complete.go serves the shell
//	failure.go  prints the error, as text or JSON, and returns the exit status
package commands
