package disks

import (
	"strings"
	"syscall"
	"testing"
)

func TestAdviceForAFailedDiskSuitsAHostOrAPod(t *testing.T) {
	for _, c := range []struct {
		kubernetes string
		err        error
		want       string
	}{
		{"", syscall.EROFS, "systemctl edit"},
		{"", syscall.EACCES, "chown -R blockrepl /srv/one"},
		{"10.96.0.1", syscall.EROFS, "servers.volumeMounts"},
		{"10.96.0.1", syscall.EACCES, "chown -R 65532 /srv/one"},
	} {
		t.Setenv("KUBERNETES_SERVICE_HOST", c.kubernetes)
		if got := new(Set).failure(&Config{Name: "one", Path: "/srv/one"}, c.err); !strings.Contains(got.Next.Text, c.want) {
			t.Errorf("%v: got %q, want %q", c.err, got.Next.Text, c.want)
		}
	}
}

func TestAdviceInAPodNamesTheHelmValueInsteadOfAReload(t *testing.T) {
	for kubernetes, want := range map[string]string{"": "reload the server", "10.96.0.1": "servers.settings"} {
		t.Setenv("KUBERNETES_SERVICE_HOST", kubernetes)
		wrong := func(id string, found label) string {
			return judge(label{"lab", "a", "d0", id}, "/d0", &dirContent{label: &found}, map[string]string{"d1": "/d1"}).Next.Text
		}
		for _, got := range []string{
			new(Set).failure(&Config{Name: "d0", Path: "/d0"}, syscall.ENOTDIR).Next.Text,
			wrong("1", label{"lab", "b", "d0", "2"}), wrong("", label{"lab", "a", "d1", "2"}), wrong("1", label{"lab", "a", "d1", "2"}),
		} {
			if !strings.HasSuffix(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}

// Without the quotes, the shell would apply the command to /srv/disk, which may be another disk.
func TestAdvisedCommandsQuoteThePathOfADisk(t *testing.T) {
	const dir, id = "/srv/disk 2", "aaaaaaaaaaaa"
	advice := func(seen dirContent) string { return judge(label{"lab", "a", "d0", id}, dir, &seen, nil).Next.Text }
	for _, c := range []struct{ got, want string }{
		{advice(dirContent{}), "blockrepl disk replace '/srv/disk 2'"},
		{advice(dirContent{label: &label{"lab", "a", "d1", id}}), "touch '/srv/disk 2/blockrepl-replace'"},
		{advice(dirContent{label: &label{"lab", "b", "d0", id}}), "blockrepl disk add '/srv/disk 2' --adopt"},
		{PutBack(Location{Place: dir}), "touch '/srv/disk 2/blockrepl-replace'"},
		{new(Set).failure(&Config{Name: "d0", Path: dir}, syscall.EACCES).Next.Text, " '/srv/disk 2'"},
	} {
		if !strings.Contains(c.got, c.want) {
			t.Errorf("got %q, want %q in it", c.got, c.want)
		}
	}
}
