package daemon

import (
	"fmt"
	"time"
)

// Comes from: the start of the server. Does: limits the wait for the warnings about free space, because the file system
// of an image may hang. Goes to: the log, just before systemd hears that the server is ready.

const spaceWarningsWait = 10 * time.Second

// warningsInTime returns the result of find, or a warning that find is late. A late call is left running.
func warningsInTime(find func() []string) []string {
	found := make(chan []string, 1)
	go func() { found <- find() }()
	select {
	case warnings := <-found:
		return warnings
	case <-time.After(spaceWarningsWait):
		return []string{fmt.Sprintf("the free space was not checked, because a file system has not answered for %v", spaceWarningsWait)}
	}
}
