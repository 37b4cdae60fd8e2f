package commands

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// afterHalfARestore runs f on a cluster in which the restore of db into vol0 was interrupted.
func afterHalfARestore(t *testing.T, f func(o operator, content string)) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		if code, out := o.during(reads, "backup restore vol0 --source db", func(interrupt func()) { interrupt() }); code == 0 {
			o.T.Fatalf("the restore was not interrupted: %s", out)
		}
		o.settle()
		f(o, content)
	})
}

// Bug: half a restore counted as complete after a fence or a takeover, and could not be repeated.
func TestAttachWithoutAWriteLeavesHalfARestoreUnfinished(t *testing.T) {
	afterHalfARestore(t, func(o operator, content string) {
		o.Must(o.Operator(0).Fence(o.T.Context(), "vol0", client.FenceRequest{Client: "host1", Token: 5}))
		conn := o.Connect(1, "host2")
		o.Must(conn.Attach(o.T.Context(), volume.Trail{}))
		o.do("backup restore vol0 --source db", term.ExitRefused, `client "host2"`)
		conn.Leave()
		conn.Close()
		o.settle()
		for i := range o.Servers {
			o.Stop(i, true)
			o.Start(i)
			o.settle()
		}
		o.do("snapshot create vol0@s", term.ExitRefused, "only a part of its content")
		o.do("backup restore vol0 --source db", 0, "vol0 holds")
		o.do("snapshot create vol0@s", 0, "is taken")
		o.want("vol0", 0, content)
	})
}

func TestWriteAfterATakeoverEndsHalfARestore(t *testing.T) {
	for server := range 2 {
		afterHalfARestore(t, func(o operator, _ string) {
			conn := o.Connect(server, "host2")
			o.Must(conn.Attach(o.T.Context(), volume.Trail{}))
			conn.Write(0, []byte("mine"))
			conn.Leave()
			conn.Close()
			o.settle()
			o.do("backup restore vol0 --source db", term.ExitRefused, `client "host2" has written`)
			o.do("snapshot create vol0@s", 0, "is taken")
			o.do("backup wait vol0 --timeout 20m", 0, "can be restored")
			o.do("backup restore again --source "+o.idOf("vol0"), 0, "again holds")
			o.want("again", 0, "mine")
		})
	}
}
