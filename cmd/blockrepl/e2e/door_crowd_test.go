package e2e

import (
	"fmt"
	"syscall"
	"testing"
)

// Bug: a server took 256 connections, so the 86th VM with three drives did not start.
func TestDoorTakesHundredsOfConnections(t *testing.T) {
	const crowd = 300
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil || files.Max < 4096 {
		t.Skip("needs a limit of 4096 open files")
	}
	c := startDoors(t, setup{doors: []string{"d"}, onDegraded: "majority"})
	for i := range crowd {
		mustDial(t, c.doors[0], fmt.Sprint("client=vm", i)).expect(t, 0, "\x00")
	}
	wantExit(t, c.doors[0].command("server", "list", "--json"), 0, `"max_connections"`)
}
