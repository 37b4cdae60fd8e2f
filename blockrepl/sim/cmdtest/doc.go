// Package cmdtest provides fixtures for the tests of cmd/blockrepl and its packages: child processes,
// certificates, and data directories.
package cmdtest
