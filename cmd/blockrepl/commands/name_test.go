package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

func TestNewNamesCannotBeCommandWords(t *testing.T) {
	dir := t.TempDir()
	nobody := "--admin unix:" + filepath.Join(dir, "none") + " "
	for _, line := range []string{
		"volume create " + nobody + "%s 1GiB", "volume rename " + nobody + "vol0 %s", "volume clone " + nobody + "vol0@monday %s",
		"snapshot create " + nobody + "vol0@%s", "invite " + nobody + "%s 127.0.0.1", "setup --dir " + dir + "/etc --size 1GiB --volume %s 127.0.0.1",
	} {
		for _, word := range client.ReservedNames {
			code, _, errs := runHere(t, strings.Fields(strings.Replace(line, "%s", word, 1))...)
			if code != term.ExitUsage || !strings.Contains(errs, `"`+word+`"`) || !strings.Contains(errs, "choose another name") {
				t.Errorf("%s as %s: exit %d, %s", line, word, code, errs)
			}
		}
	}
	if code, _, errs := runHere(t, strings.Fields("invite "+nobody+"-- -x 127.0.0.1")...); code != term.ExitUsage || !strings.Contains(errs, "take it for an option") {
		t.Errorf("server -x: exit %d, %s", code, errs)
	}
}

// Versions that knew no snapshots allowed such names, and so does the configuration.
func TestVolumesNamedAfterCommandWordsHaveSnapshots(t *testing.T) {
	dir := t.TempDir()
	notify, next := cmdtest.NotifySocket(t)
	admin := "unix:" + filepath.Join(dir, "admin")
	s := cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, "blockrepl", "serve", "--cluster", "lab", "--id", "a", "--data", filepath.Join(dir, "data"),
		"--nbd", "unix:"+filepath.Join(dir, "nbd"), "--peers", "127.0.0.1:0", "--admin", admin,
		"--volume", "list size=1MiB", "--volume", "remove size=1MiB", "--volume", "vol0 size=1MiB", "--volume", "release size=1MiB")
	if got := next(); got != "READY=1" {
		t.Fatalf("%q: %s", got, s.Log.String())
	}
	runUntil(t, "healthy", "status", "remove", "--admin", admin)
	for _, tt := range []struct {
		line string
		code int
		want string
	}{
		{"list one", 0, "bookmark one of list is taken"},
		{"remove one --keep 7d", 0, "bookmark one of remove is taken"},
		{"list list", 0, "one "},
		{"list remove", 0, "one "},
		{"list vol0", 0, "no bookmarks"},
		{"remove list one", 0, "bookmark one of list is removed"},
		{"remove remove one", 0, "bookmark one of remove is removed"},
		{"list list", 0, "no bookmarks"},
		{"vol0 monday --hold", 0, "bookmark monday of vol0 is taken"},
		{"release vol0 monday", 0, "bookmark monday of vol0 is released"},
		{"release one", 0, "bookmark one of release is taken"},
		{"release vol0 both", 0, "bookmark both of release vol0 is taken"},
		{"list a/b", 2, `snapshot "a/b"`},
	} {
		code, out, errs := runHere(t, append([]string{"bookmark", "--admin", admin}, strings.Fields(tt.line)...)...)
		if code != tt.code || !strings.Contains(out+errs, tt.want) {
			t.Errorf("snapshot %s: exit %d, want %d with %q: %s%s", tt.line, code, tt.code, tt.want, out, errs)
		}
	}
}
