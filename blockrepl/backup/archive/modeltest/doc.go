// Package modeltest models a volume and its servers, for tests that write an archive and compare what it restores with
// what the volume held.
package modeltest
