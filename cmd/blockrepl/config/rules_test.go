package config

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"golang.org/x/sys/unix"
)

// broken is a configuration that violates one rule, with the expected message.
type broken struct {
	data string // "": one that is not there yet
	top  string // keys before the tables
	more string // tables; "": the volume vol0
	want string
}

// oneVolume is a [[volume]] with further keys.
func oneVolume(name string, keys ...string) string {
	return fmt.Sprintf("[[volume]]\nname = %q\nsize = \"1MiB\"\n%s\n", name, strings.Join(keys, "\n"))
}

// breakers has a violating configuration for each rule, except those in brokenElsewhere.
var breakers = map[string]func(t *testing.T) broken{
	"identity": func(*testing.T) broken {
		return broken{top: `id = "b c"`, more: "[[server]]\nid = \"b\"\naddr = \"127.0.0.1:1\"", want: "only a-z, 0-9 and - are allowed"}
	},
	"addresses": func(*testing.T) broken { return broken{top: `admin = "127.0.0.1"`, want: `want "host:port"`} },
	"servers":   func(*testing.T) broken { return broken{more: "[[server]]\nid = \"a\"", want: "addr is missing"} },
	"TLS settings": func(*testing.T) broken {
		return broken{more: "[nbd_tls]\nmode = \"on\"", want: "want off, allow or require"}
	},
	"other settings": func(*testing.T) broken { return broken{top: `log = "xml"`, want: "want text or json"} },
	"hook": func(*testing.T) broken {
		return broken{more: "[hook]\ncommand = \"mail -s event ops\"", want: `want an absolute path; arguments go into a list`}
	},
	"hook's program": func(*testing.T) broken {
		return broken{more: "[hook]\ncommand = \"/nonexistent/notify\"", want: "hook: stat /nonexistent/notify: no such file"}
	},
	"archive's credentials": func(*testing.T) broken {
		return broken{more: "[archive]\nurl = \"s3://b/lab?credentials=/nonexistent/c\"", want: "credentials of the archive: open /nonexistent/c: no such file"}
	},
	// Bug: check allowed 1024 volumes, but the server only 1000.
	"volumes": func(*testing.T) broken {
		var b strings.Builder
		for i := range datadir.VolumesMax + 1 {
			b.WriteString(oneVolume(fmt.Sprintf("v%d", i)))
		}
		return broken{more: b.String(), want: "1001 volumes on this server: at most 1000 are allowed"}
	},
	"data directory": func(*testing.T) broken { return broken{data: "/dev/null", want: "is not a directory"} },
	"data directory in use": func(t *testing.T) broken {
		data := t.TempDir()
		f, err := os.Create(datadir.LockFile(data))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
			t.Fatal(err)
		}
		return broken{data: data, want: "its server is running"}
	},
	"data directory's server": func(t *testing.T) broken {
		data, _ := cmdtest.TwoVolumes(t)
		return broken{data: data, top: `id = "b"`, more: oneVolume("vol9"), want: "is of server a, the configuration says b"}
	},
	"journal's directory": func(t *testing.T) broken {
		data, _ := cmdtest.TwoVolumes(t)
		return broken{data: data, top: fmt.Sprintf("journal = %q", t.TempDir()), want: "blockrepl journal move " + data}
	},
	"key files": func(*testing.T) broken {
		return broken{more: "[nbd_tls]\nmode = \"allow\"\ncert = \"/nonexistent/c\"\nkey = \"/nonexistent/k\"", want: "no such file"}
	},
	"socket's owner": func(*testing.T) broken {
		return broken{more: "[nbd_socket]\nowner = \"nobody-of-this-name\"", want: "unknown user"}
	},
	"local users": func(*testing.T) broken {
		return broken{top: `loopback = "root"`, want: "want open or restricted"}
	},
	"owners of connections": func(t *testing.T) broken {
		probe := probeOwners
		t.Cleanup(func() { probeOwners = probe })
		probeOwners = func() error { return unix.EAFNOSUPPORT }
		return broken{top: `loopback = "restricted"`, want: "add AF_NETLINK"}
	},
	"server's certificate": func(t *testing.T) broken {
		return broken{more: peerSection(certs(t, "b", time.Hour), "b"), want: "is that of server b, and this is a"}
	},
	"certificates' time": func(t *testing.T) broken {
		return broken{more: peerSection(certs(t, "a", -time.Minute), "a"), want: "no other server accepts it any more"}
	},
	"permitted volumes": func(t *testing.T) broken {
		certFile, key, ca := cert.ServerFiles(filepath.Join(certs(t, "a", time.Hour), "server-a"))
		return broken{more: fmt.Sprintf("[nbd_tls]\nmode = \"require\"\ncert = %q\nkey = %q\nca = %q\n[[nbd_tls.client]]\nname = \"db1\"\nvolumes = [\"vol9\"]\n", certFile, key, ca),
			want: `client "db1": no volume "vol9"`}
	},
	"archive": func(*testing.T) broken {
		return broken{more: "[archive]\nkey = \"/etc/archive.key\"", want: "archive: key without a url"}
	},
	"archive's key": func(*testing.T) broken {
		return broken{more: "[archive]\nurl = \"file:///tmp\"\nkey = \"/nonexistent/k\"", want: "/nonexistent/k: no such file"}
	},
	"image": func(*testing.T) broken {
		return broken{more: oneVolume("vol0", `image = "/tmp"`), want: "neither a file nor a block device"}
	},
	"images": func(*testing.T) broken {
		return broken{top: `images = "vg0/thin"`, want: "want file: or lvm:GROUP/POOL"}
	},
	"logical volumes": func(t *testing.T) broken {
		t.Setenv("PATH", t.TempDir())
		return broken{top: `images = "lvm:vg0/thin"`, want: "images: the program lvm is missing: install lvm2"}
	},
	"disks": func(*testing.T) broken {
		return broken{more: "[[disk]]\nname = \"big\"\npool = \"thin\"", want: "want GROUP/POOL"}
	},
	"disks on this host": func(*testing.T) broken {
		return broken{more: "[[disk]]\nname = \"big\"\npath = \"/nonexistent\"", want: "disk big is missing: /nonexistent does not exist"}
	},
	"removed disks": func(t *testing.T) broken {
		data := t.TempDir()
		handle := datadir.ImageFile(data, "db")
		list, err := os.ReadFile("../../../blockrepl/store/disks/testdata/v1/disks")
		if err := errors.Join(err, os.WriteFile(data+"/disks", list, 0o600), os.Mkdir(filepath.Dir(handle), 0o700),
			os.Symlink("/nonexistent/blockrepl-0123456789ab/db-00000000002a.img", handle)); err != nil {
			t.Fatal(err)
		}
		return broken{data: data, want: "still holds db: keep its [[disk]] table until it is empty, and type: blockrepl disk drain a/nvme0"}
	},
	"image of two volumes": func(t *testing.T) broken {
		dir := t.TempDir()
		if err := os.Symlink("one", filepath.Join(dir, "two")); err != nil { // to a file that is not made yet
			t.Fatal(err)
		}
		return broken{more: oneVolume("vol0", fmt.Sprintf("image = %q", dir+"/one")) + oneVolume("vol1", fmt.Sprintf("image = %q", dir+"/two")),
			want: `volumes "vol0" and "vol1" have the same image: ` + dir + "/two is " + dir + "/one"}
	},
	"size of an image's file": func(t *testing.T) broken {
		image := filepath.Join(smallFileSystem(t), "vol0")
		return broken{more: strings.Replace(oneVolume("vol0", fmt.Sprintf("image = %q", image)), "1MiB", "60TiB", 1), want: "only up to"}
	},
	"saved state": func(t *testing.T) broken {
		data, uuid := cmdtest.TwoVolumes(t)
		cmdtest.CorruptKey(t, data, uuid, 'l', "")
		return broken{data: data, more: oneVolume("vol0"), want: `volume "vol0": `}
	},
	"renamed volume": func(t *testing.T) broken {
		data, _ := cmdtest.TwoVolumes(t)
		return broken{data: data, more: oneVolume("vol0") + oneVolume("vol2"), want: `"vol1", which the configuration no longer names, and "vol2" has its size`}
	},
}

// brokenElsewhere names the tests of the rules that breakers lacks.
var brokenElsewhere = map[string]func(*testing.T){
	"what the replication takes": TestCheckRejectsOptionsThatReplicationRefuses,
	"data directory's files":     TestFilesOfAnotherUserInTheDataDirectoryAreNamed,
}

func TestCheckRefusesRuleViolations(t *testing.T) {
	for _, r := range append(textRules[:len(textRules):len(textRules)], hostRules...) {
		if brokenElsewhere[r.name] != nil {
			continue
		}
		t.Run(r.name, func(t *testing.T) {
			if breakers[r.name] == nil {
				t.Fatal("no test breaks this rule")
			}
			b := breakers[r.name](t)
			if b.data == "" {
				b.data = filepath.Join(t.TempDir(), "data")
			}
			if !strings.HasPrefix(b.top, "id") {
				b.top += "\nid = \"a\""
			}
			if b.more == "" {
				b.more = oneVolume("vol0")
			}
			cfg, err := parsed(t, fmt.Sprintf("cluster = \"lab\"\ndata = %q\n%s\n%s\n", b.data, b.top, b.more))
			if err != nil {
				t.Fatal(err)
			}
			found := cfg.Check()
			if len(found) == 0 {
				found, _ = cfg.CheckHost()
			}
			if len(found) != 1 || !strings.Contains(found[0].Error(), b.want) || strings.Contains(found[0].Error(), "\n") {
				t.Errorf("got %q, want one line with %q", found, b.want)
			}
		})
	}
}

// certs issues a certificate for server id that expires after valid, and returns the directory.
func certs(t *testing.T, id string, valid time.Duration) string {
	t.Helper()
	dir := t.TempDir()
	ca, err := cert.OpenOrCreateCA(filepath.Join(dir, "ca"), "lab", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if err := ca.Issue(filepath.Join(dir, "server-"+id), "lab", cert.Request{Role: client.HolderServer, Name: id, Hosts: []string{id}}, valid); err != nil {
		t.Fatal(err)
	}
	return dir
}

func peerSection(dir, id string) string {
	certFile, key, ca := cert.ServerFiles(filepath.Join(dir, "server-"+id))
	return fmt.Sprintf("[peer_tls]\ncert = %q\nkey = %q\nca = %q\n", certFile, key, ca)
}

// smallFileSystem is one that holds no file of 60 TiB.
func smallFileSystem(t *testing.T) string {
	t.Helper()
	disk, dir := filepath.Join(t.TempDir(), "disk"), t.TempDir()
	for _, words := range [][]string{{"truncate", "-s", "8M", disk}, {"mkfs.ext4", "-q", disk}, {"mount", "-o", "loop", disk, dir}} {
		if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
			t.Skipf("needs the right to mount an ext4: %v: %v: %s", words, err, out)
		}
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, 0); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// check used to accept options that package server rejects, so systemd restarted the server forever.
func TestCheckRejectsOptionsThatReplicationRefuses(t *testing.T) {
	cfg, err := parsed(t, goodConfig)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Peers = "" // as no file can have it
	if p := cfg.Check(); len(p) != 1 || !strings.Contains(p[0].Error(), "the address to listen on for other servers is missing") {
		t.Errorf("problems: %v", p)
	}
}

// A server that root had run once left files that its own user could not write.
func TestFilesOfAnotherUserInTheDataDirectoryAreNamed(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root, to be another user for once")
	}
	data, _ := cmdtest.TwoVolumes(t)
	for dir := data; dir != os.TempDir() && len(dir) > 1; dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	const nobody = 65534
	for _, dir := range []string{data, datadir.JournalDir(data)} { // as StateDirectory= of a unit does
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	found := make(chan []error)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread, which is nobody, ends with this goroutine
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, nobody, nobody, nobody); errno != 0 {
			found <- []error{errno}
			return
		}
		var p problems
		findDataFiles(&checker{Config: &Config{Data: data}}, &p)
		found <- p
	}()
	if p := <-found; len(p) != 1 || !strings.Contains(p[0].Error(), "is not writable for this user") || !strings.Contains(p[0].Error(), "chown -R") {
		t.Errorf("found: %v", p)
	}
	var p problems
	if findDataFiles(&checker{Config: &Config{Data: data}}, &p); len(p) > 0 {
		t.Errorf("problems for their owner: %v", p)
	}
}
