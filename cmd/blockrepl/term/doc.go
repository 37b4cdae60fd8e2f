// Package term holds the command-line conventions that all commands share: argument handling, help,
// tables, the live screen, prompts, formatting of sizes and durations, and errors that carry an exit
// status ([Failure]). It imports no other package of this module.
package term
