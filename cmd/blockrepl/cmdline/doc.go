// Package cmdline adapts urfave/cli to the conventions of the commands: arguments, flags for durations, and help.
package cmdline
