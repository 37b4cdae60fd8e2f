package recovery_test

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestCrashWhileAnImageIsAdoptedLosesNothing(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c")
		dies := func(i int, while func()) {
			dead := make(chan struct{})
			l.opened.Store(new(func() {
				s := l.Servers[i]
				go func() { s.Close(); close(dead) }()
				time.Sleep(time.Millisecond)
			}))
			while()
			<-dead
			l.Kill(i)
			l.Start(i)
		}
		l.Kill(a)
		l.Kill(b)
		l.reinstall(c)
		dies(c, func() { l.Start(a, b) })
		l.holds("v", c)

		l.reinstall(a, b, c)
		l.is("v", client.StateUnreachable)
		q := client.RecoverRequest{Volume: "v", From: mount + l.image(b)}
		dies(b, func() { _, _ = l.operator().Recover(t.Context(), q) })
		time.Sleep(time.Second)
		l.wantText(l.is("v", client.StateUnreachable).Next, "volume recover v")
		l.recover(client.RecoverRequest{Volume: "v"})
		l.holds("v", a, b, c)
	})
}

func TestFoundImageOutlastsACopyThatIsUndone(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "c")
		path := l.image(c)
		l.reinstall(c)
		set := l.Servers[c].Disks()
		l.await("the image is found", func() bool { return len(set.Found()) == 1 })
		found := set.Found()[0]
		handle := filepath.Join(filepath.Dir(found.Handle), "undone.img")
		l.Must(nil, set.Adopt(handle, found))
		l.Must(nil, set.Discard(handle))
		time.Sleep(10 * time.Second)
		if !bytes.HasPrefix(l.read(c, path), l.content) {
			t.Fatal("the found image was deleted with the copy")
		}
		l.recover(client.RecoverRequest{Volume: "v"})
		l.holds("v", c)
	})
}

func TestImageIsNotOverwrittenWhileItMayHaveALostBlock(t *testing.T) {
	for _, outdated := range []bool{false, true} {
		inLab(t, 3, func(t *testing.T, l *lab) {
			l.create(client.CreateRequest{Witnesses: []string{"b"}}, "a", "c")
			old, was := l.image(c), slices.Clone(l.content)
			l.Kill(c)
			if l.is("v", client.StateDegraded); outdated {
				l.write(a, "v", 0, bytes.Repeat([]byte("new!"), 1024))
			}
			time.Sleep(10 * time.Second) // past the checkpoint
			l.spoil(a, l.image(a), 100, []byte("rot"))
			l.Must(l.Servers[a].Volume("v").Verify(t.Context(), client.VerifyRequest{}))
			l.reinstall(c)
			if !outdated {
				l.holds("v", a, c)
				return
			}
			l.await("c is in sync", func() bool { return len(l.status().ClusterVolume("v").InSync) == 2 })
			time.Sleep(15 * time.Second)
			if !bytes.Equal(l.read(c, old), was) || len(l.drive(c).Images()) != 2 {
				t.Fatal("the found image was used or deleted")
			}
			l.write(a, "v", 0, bytes.Repeat([]byte("next"), 1024))
			l.await("the found image is deleted", func() bool { return l.read(c, old) == nil })
		})
	}
}
