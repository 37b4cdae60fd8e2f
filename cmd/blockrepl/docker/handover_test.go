package docker

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/docker/go-plugins-helpers/volume"
)

// use makes p the owner of the volume "data", with the user "db".
func use(ctx context.Context, p *plugin) error {
	if _, err := p.own(ctx, new(slot), "data", nil); err != nil {
		return err
	}
	return p.state.update("data", func(r *record) { r.Users["db"] = 1 })
}

func removeData(ctx context.Context, p *plugin) error {
	return p.Remove(ctx, &volume.RemoveRequest{Name: "data"})
}

// The kernel may need much longer than Podman's five seconds to write out a file system.
func TestSlowReleaseDelaysTheNextHostInsteadOfUnmount(t *testing.T) {
	for name, request := range map[string]func(context.Context, *plugin) error{"mount": use, "remove": removeData} {
		t.Run(name, func(t *testing.T) {
			door, member := doorAndMember(t)
			member.start()
			door.start()
			first, next := newHost(t, door.Options), newHost(t, door.Options)
			eventually(t, func() error { return create(first, "data", "size=16MiB", "copies=1") })
			must(t, use(t.Context(), first))
			busy, finish := context.WithCancel(t.Context())
			defer finish()
			var holds sync.WaitGroup
			holds.Add(1)
			first.tasks.Go(func() {
				_ = first.withLock(busy, "data", func(*slot) error { holds.Done(); <-busy.Done(); return nil })
			})
			holds.Wait()

			began := time.Now()
			must(t, first.Unmount(t.Context(), &volume.UnmountRequest{Name: "data", ID: "db"}))
			if took := time.Since(began); took >= 5*time.Second {
				t.Errorf("Unmount took %v, want less than Podman's five seconds", took)
			}

			brief, cancel := context.WithCancel(t.Context())
			defer cancel()
			whenWaiting(next, cancel)
			wantError(t, request(brief, next), "mounted by "+first.host)
			whenWaiting(next, finish)
			must(t, request(t.Context(), next))
		})
	}
}

func TestVolumeInUseElsewhereIsRefusedWithoutAWait(t *testing.T) {
	o := startServer(t)
	first, next := newHost(t, o), newHost(t, o)
	newTarget(t, first, "data")
	must(t, use(t.Context(), first))
	must(t, first.Unmount(t.Context(), &volume.UnmountRequest{Name: "data", ID: "db"}))
	first.tasks.Wait()
	must(t, use(t.Context(), first))
	whenWaiting(next, func() { t.Error("the request waits") })
	_, err := next.Mount(t.Context(), &volume.MountRequest{Name: "data"})
	wantError(t, err, "blockrepl docker release data")
	wantError(t, removeData(t.Context(), next), "blockrepl docker release data")
}

// whenWaiting calls f whenever p logs that a request waits.
func whenWaiting(p *plugin, f func()) {
	p.Log = slog.New(slog.NewTextHandler(onLog(func(line string) {
		if strings.Contains(line, " waits") {
			f()
		}
	}), nil))
}
