package docker

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/docker/go-plugins-helpers/volume"
)

func TestOneOfRacingHostsBecomesTheOwner(t *testing.T) {
	v := newTarget(t, newHost(t, startServer(t)), "data")
	for round := range 5 {
		var winners atomic.Int32
		var wg sync.WaitGroup
		for i := range 6 {
			wg.Go(func() {
				_, err := v.take(t.Context(), fmt.Sprint("host", i))
				if _, refused := errors.AsType[*ownedError](err); err == nil {
					winners.Add(1)
				} else if !refused {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		by, err := v.owner(t.Context())
		if winners.Load() != 1 || err != nil {
			t.Fatalf("round %d: got %d winners, %v, want one", round, winners.Load(), err)
		}
		must(t, v.free(t.Context(), by))
	}
}

// A rival may take the volume and leave between a host's first look and its first write.
func TestOwnerIsCheckedAgainAfterTheFirstWrite(t *testing.T) {
	v := newTarget(t, newHost(t, startServer(t)), "data")
	rival := sync.OnceFunc(func() {
		_, err := v.take(t.Context(), "rival")
		must(t, err)
	})
	err := v.swap(t.Context(), "slow", 1, "slow", func(by string) bool { rival(); return by == "" })
	wantError(t, err, "mounted by rival")
}

func TestReleasedMountNeverWritesAgain(t *testing.T) {
	o := startServer(t)
	dead, next := newHost(t, o), newHost(t, o)
	v, ctx := newTarget(t, dead, "data"), t.Context()
	name, err := v.take(ctx, dead.host)
	must(t, err)
	must(t, v.free(ctx, next.host)) // not its own
	wantError(t, next.Remove(t.Context(), &volume.RemoveRequest{Name: "data"}), "mounted by "+name)
	mount, err := (&client.Opener{Client: name}).Open(ctx, v.volume(), o.NBD) // idle, so it does not hold the volume
	must(t, err)
	defer mount.Close()
	if _, err := Release(ctx, o.Admin, o.NBD, "data", false, false); !errors.Is(err, ErrConnected) {
		t.Errorf("got %v, want ErrConnected", err)
	}
	if by, err := Release(ctx, o.Admin, o.NBD, "data", true, true); by != name || err != nil { // the next call finds it still taken
		t.Fatalf("a dry run: %q, %v", by, err)
	}
	if by, err := Release(ctx, o.Admin, o.NBD, "data", true, false); by != name || err != nil {
		t.Fatalf("got %q, %v, want %s", by, err, name)
	}
	if _, err := mount.WriteAt([]byte("stale"), 8192); err == nil {
		t.Error("the released mount has written")
	}
	if _, err := (&client.Opener{Client: name}).Open(ctx, v.volume(), o.NBD); err == nil {
		t.Error("the released mount has reconnected")
	}
	if again, err := v.take(ctx, dead.host); again != name+"+2" || err != nil {
		t.Errorf("after its reboot the host got %q, %v, want a new name", again, err)
	}
	must(t, v.free(ctx, dead.host))
	_, err = v.take(ctx, next.host)
	must(t, err)
}

func TestVersion1IsReadable(t *testing.T) {
	const uuid, name = "0f8fad5b-d9cb-469f-a165-70867728950e", "docker@host1/abc234"
	st, err := openState("testdata/v1")
	must(t, err)
	defer st.close()
	if r, err := st.load("data"); err != nil || st.id != "abc234" || r.UUID != uuid || r.Client != name || r.Users["db"] != 2 {
		t.Errorf("got id %s and %+v, %v", st.id, r, err)
	}
	const ownerAt = 1 << 20
	golden := func(file string, got []byte) []byte {
		want, err := os.ReadFile("testdata/v1/" + file)
		must(t, err)
		if want = encodeSector(string(want)); !bytes.Equal(got, want) {
			t.Errorf("got the %s %q, want %q", file, got, want)
		}
		return want
	}
	if at, err := decodePointer(golden("pointer", encodePointer(ownerAt)), sizeMin); at != ownerAt || err != nil {
		t.Errorf("got %d, %v, want %d", at, err, ownerAt)
	}
	for id, want := range map[string]string{uuid: name, "that of a clone": ""} {
		if by, err := decodeOwner(golden("claim", encodeOwner(uuid, name)), id); by != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", id, by, err, want)
		}
	}
}

func TestForeignSectorsAreRefused(t *testing.T) {
	for _, sector := range [][]byte{encodeSector(""), encodeSector("blockrepl-docker 2\n4096\n"), encodePointer(-4096), encodePointer(4097), encodePointer(sizeMin)} {
		if _, err := decodePointer(sector, sizeMin); !errors.Is(err, errForeign) {
			t.Errorf("pointer %.30q: got %v", sector, err)
		}
	}
	for _, text := range []string{"", "a user's data", ownerHeading + "uuid\n"} {
		if _, err := decodeOwner(encodeSector(text), "uuid"); !errors.Is(err, errForeign) {
			t.Errorf("sector %q: got %v", text, err)
		}
	}
}
