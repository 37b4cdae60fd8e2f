// Package term holds the command-line conventions that all commands share: rules for repeated flags,
// tables, the live screen, prompts, formatting of sizes and durations, and errors that carry an exit
// status ([Failure]). Of this module it imports only package units.
package term
