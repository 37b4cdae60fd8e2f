// Package e2e tests the program as its users meet it: real server processes on
// this host, real NBD clients, real file systems, kill -9, SIGSTOP and cut
// networks. It holds tests only.
//
// Every run ends with all servers stopped, all images equal
// byte by byte, all journals equal record by record and found intact by `blockrepl
// journal verify`. Every completed write is read back, from each server.
//
// The shapes: a cluster is a set of servers with their files below one temporary
// directory; a server is one process with its log; a history knows for each block
// which versions a read may return; a load is clients that write and read and
// reconnect as a kernel would. Ports are taken below the range from which the
// kernel serves outgoing connections, so none is lost while its server is down.
//
// Environment:
//
//	BLOCKREPL_E2E_RACE=1   build the program with the race detector
//	BLOCKREPL_PROGRAM=PATH test this program and build none
//	BLOCKREPL_NO_FUSE=1    leave out the tests that need root, /dev/fuse and loop devices
//	BLOCKREPL_NO_NETNS=1   leave out the tests that need network namespaces
//	BLOCKREPL_CHAOS=30m    how long chaos continues (default 30s)
//	BLOCKREPL_NO_KERNEL=1  leave out the tests that run a kernel of their own
//	BLOCKREPL_KERNEL=old   run that of Debian's stable release in place of the newest
//	BLOCKREPL_CAMPAIGN=1   also run the tests that need more programs and minutes (`make kernel`)
//	BLOCKREPL_FAILOVERS=N  measure how long a program waits when its master fails, N times each way
//	BLOCKREPL_PICTURES=DIR save screenshots of the web pages there
//	BLOCKREPL_SEED=N       the seed of random tests
//	CI=true                a test that lacks root or a program fails instead of being skipped
//
// The kernel's own NBD client is tested in User-mode Linux, a kernel that runs as a program (kernel_machine_test.go).
// It runs this test binary, too: that takes commands from the test on the host, and keeps a load on each mounted
// file system.
//
// Tests that mostly wait call t.Parallel. A test must not do so if it measures pauses, compiles, moves
// much data, or creates a network: all networks of a process share one subnet.
//
// The gate runs the tests named TestKernel... in a step of their own.
//
// A test belongs here only if a kernel, a disk, a signal, a socket, the command line or a foreign client
// matters. Everything else is proved in virtual time, in blockrepl/sim/bubble or blockrepl.
//
// With -short random and repeated tests play fewer rounds.
//
// Goroutines: each load starts one a client and its stop waits for them; each
// process has one that waits for its end.
package e2e
