// Package storetest has the stores on which the packages of the archive are tested: one in memory whose objects a test
// can edit, wrappers that fail or count, and S3 servers.
package storetest
