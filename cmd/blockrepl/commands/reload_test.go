package commands

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// reloadable is a server process with client TLS, volumes vol0 and vol1, and a configuration file that tests
// rewrite.
type reloadable struct {
	*cmdtest.Child
	t                *testing.T
	dir, conf, admin string
	next             func() string // message to systemd
}

// startReloadable starts one with the keys of a directory of `blockrepl cert create`.
func startReloadable(t *testing.T, pki, tables string) *reloadable {
	t.Helper()
	s := &reloadable{t: t, dir: t.TempDir()}
	s.conf, s.admin = filepath.Join(s.dir, "conf.toml"), "unix:"+filepath.Join(s.dir, "admin")
	s.install(pki)
	s.configure("", tables)
	s.start()
	return s
}

func (s *reloadable) start(env ...string) {
	s.t.Helper()
	path, next := cmdtest.NotifySocket(s.t)
	s.next = next
	s.Child = cmdtest.Start(s.t, append(env, "NOTIFY_SOCKET="+path), "blockrepl", "serve", "--config", s.conf)
	if got := next(); got != "READY=1" {
		s.t.Fatalf("message %q, want READY=1", got)
	}
}

// install copies the server's keys to the configured location.
func (s *reloadable) install(pki string) {
	s.t.Helper()
	if err := os.CopyFS(filepath.Join(s.dir, "fresh"), os.DirFS(filepath.Join(pki, "server-a"))); err != nil {
		s.t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Join(s.dir, "pki")); err != nil {
		s.t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(s.dir, "fresh"), filepath.Join(s.dir, "pki")); err != nil {
		s.t.Fatal(err)
	}
}

// configure writes the file: the usual, with lines before and tables after it.
func (s *reloadable) configure(top, tables string) {
	s.t.Helper()
	certFile, key, ca := cert.ServerFiles(filepath.Join(s.dir, "pki"))
	text := fmt.Sprintf("cluster = \"lab\"\nid = \"a\"\ndata = %q\nnbd = [%q]\nadmin = %q\n%s\n"+
		"[[volume]]\nname = \"vol0\"\nsize = \"16MiB\"\n[[volume]]\nname = \"vol1\"\nsize = \"16MiB\"\nimage = %q\n"+
		"[nbd_tls]\nmode = \"require\"\ncert = %q\nkey = %q\nca = %q\n%s",
		filepath.Join(s.dir, "data"), "unix:"+filepath.Join(s.dir, "nbd"), s.admin, top, filepath.Join(s.dir, "vol1.img"), certFile, key, ca, tables)
	if err := os.WriteFile(s.conf, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *reloadable) signal(sig os.Signal) {
	s.t.Helper()
	if err := s.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
}

// reload sends SIGHUP and waits until the server reports completion to systemd.
func (s *reloadable) reload() {
	s.t.Helper()
	s.signal(syscall.SIGHUP)
	s.wantReload()
}

func (s *reloadable) wantReload() {
	s.t.Helper()
	if got := s.next(); !strings.HasPrefix(got, "RELOADING=1\nMONOTONIC_USEC=") {
		s.t.Fatalf("message %q, want RELOADING=1 with the time", got)
	}
	if got := s.next(); got != "READY=1" {
		s.t.Fatalf("message %q after a reload, want READY=1", got)
	}
}

// end stops the server and returns its log.
func (s *reloadable) end() string {
	s.t.Helper()
	if code := s.Stop(s.t, syscall.SIGTERM); code != 0 {
		s.t.Errorf("SIGTERM: exit %d", code)
	}
	return s.Log.String()
}

// daysLeft asks the metrics how long clients still accept the server's certificate.
func (s *reloadable) daysLeft() (days float64) {
	s.t.Helper()
	body, err := client.New(client.Addr(s.admin)).Get(s.t.Context(), "/metrics")
	if err != nil {
		s.t.Fatal(err)
	}
	text, err := io.ReadAll(body)
	if err := errors.Join(err, body.Close()); err != nil {
		s.t.Fatal(err)
	}
	_, value, _ := strings.Cut(string(text), "\nblockrepl_certificate_left_days{cluster=\"lab\",door=\"nbd\"} ")
	if n, err := fmt.Sscan(value, &days); n != 1 {
		s.t.Errorf("no days left in the metrics: %v", err)
	}
	return days
}

// open opens an export with a client's certificate of pki, trusting a server of it.
func (s *reloadable) open(pki, name, export string) (*nbdtest.Client, error) {
	s.t.Helper()
	at := filepath.Join(pki, "client-"+name)
	pair, err := tls.LoadX509KeyPair(filepath.Join(at, "client-cert.pem"), filepath.Join(at, "client-key.pem"))
	if err != nil {
		s.t.Fatal(err)
	}
	roots, err := cert.LoadRoots(filepath.Join(at, "ca-cert.pem"))
	if err != nil {
		s.t.Fatal(err)
	}
	return s.dial(&tls.Config{RootCAs: roots, ServerName: "localhost", Certificates: []tls.Certificate{pair}}, export)
}

func (s *reloadable) dial(cfg *tls.Config, export string) (*nbdtest.Client, error) {
	s.t.Helper()
	conn, err := net.Dial("unix", filepath.Join(s.dir, "nbd"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(cmdtest.Timeout)); err != nil {
		s.t.Fatal(err)
	}
	c, err := nbdtest.NewClient(conn, nbdtest.FixedNewstyle)
	if err == nil {
		err = c.StartTLS(cfg)
	}
	if err == nil {
		err = c.Go(export)
	}
	return c, err
}

func (s *reloadable) mustOpen(pki, name, export string) *nbdtest.Client {
	s.t.Helper()
	c, err := s.open(pki, name, export)
	if err != nil {
		s.t.Fatalf("%s opens %s: %v", name, export, err)
	}
	return c
}

// canWrite and canRead report whether a request succeeded. An error reply fails the test, because a revoked
// connection must close without one.
func canWrite(t *testing.T, c *nbdtest.Client) bool {
	t.Helper()
	rep, err := c.Do(nbdtest.Request{Cmd: 1, Off: 4096, Data: make([]byte, 4096)})
	if err == nil && rep.Errno != 0 {
		t.Errorf("a write is answered with errno %d", rep.Errno)
	}
	return err == nil && rep.Errno == 0
}

func canRead(t *testing.T, c *nbdtest.Client) bool {
	t.Helper()
	rep, err := c.Do(nbdtest.Request{Cmd: 0, Off: 0, Length: 512})
	if err == nil && rep.Errno != 0 {
		t.Errorf("a read is answered with errno %d", rep.Errno)
	}
	return err == nil && rep.Errno == 0
}

// wantLog checks that the log has each text, in this order.
func wantLog(t *testing.T, log string, texts ...string) {
	t.Helper()
	rest := log
	for _, text := range texts {
		_, after, ok := strings.Cut(rest, text)
		if !ok {
			t.Errorf("the log lacks %q in its place; it is:\n%s", text, log)
			return
		}
		rest = after
	}
}

func TestReloadRotatesCertificatesAndKeepsAttachments(t *testing.T) {
	old := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1")
	renewed := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1", "--valid", "2h")
	s := startReloadable(t, old, "")
	standing := s.mustOpen(old, "db1", "vol0")
	if !canWrite(t, standing) {
		t.Fatal("the first attachment does not write")
	}
	s.install(renewed)
	if _, err := s.open(renewed, "db1", "vol1"); err == nil {
		t.Error("a client of the new CA was served before the reload")
	}
	if days := s.daysLeft(); days < 1824 || days > 1825 { // of the one in force, not of the file
		t.Errorf("%v days left before the reload, want 5 years", days)
	}
	s.reload()
	if days := s.daysLeft(); days <= 0 || days > 0.1 {
		t.Errorf("%v days left after the reload, want 2 hours", days)
	}
	if c := s.mustOpen(renewed, "db1", "vol1"); !canWrite(t, c) {
		t.Error("a client of the new CA does not write")
	}
	if _, err := s.open(old, "db1", "vol0"); err == nil {
		t.Error("a client of the old CA is still served")
	}
	if !canWrite(t, standing) {
		t.Error("the attachment of before does not write any more")
	}
	s.reload()
	if !canWrite(t, standing) {
		t.Error("a reload that changes nothing ended an attachment")
	}
	wantLog(t, s.end(), `msg="configuration reloaded"`, `changed="[nbd_tls.cert nbd_tls.ca]"`, `certificate \"a\" in `, ` expires `,
		`msg="configuration reloaded"`, `changed=[]`)
}

func TestInvalidReloadChangesNothingAndNamesTheCause(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1", "--for-client", "db2")
	renewed := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1")
	s := startReloadable(t, pki, "[[nbd_tls.client]]\nname = \"db1\"\n")
	standing := s.mustOpen(pki, "db1", "vol0")
	// Each comes with permissions and keys that are right, and must not take effect.
	const others = "[[nbd_tls.client]]\nname = \"db2\"\n"
	certFile, key, ca := cert.ServerFiles(filepath.Join(s.dir, "pki"))
	var want []string
	for _, tt := range []struct {
		name, top, tables string
		spoil             func() error
		want              string
	}{
		{"unknown key", "cluser = \"lab\"", others, nil, `conf.toml:6: unknown key \"cluser\"`},
		{"value that Check refuses", "log_level = \"loud\"", others, nil, `log_level \"loud\"`},
		{"two mistakes", "log_level = \"loud\"\nlog = \"xml\"", others, nil, `log \"xml\": want text or json; `},
		{"permission for no volume", "", others + "volumes = [\"vol7\"]\n", nil, `no volume \"vol7\"`},
		{"image in use", "", others + "[[volume]]\nname = \"vol2\"\nsize = \"1MiB\"\nimage = \"/\"\n", nil, `image / is neither a file nor a block device`},
		{"no key", "", others, func() error { return os.Remove(key) }, "server-key.pem: no such file"},
		{"key of another certificate", "", others, func() error {
			return os.WriteFile(certFile, cmdtest.ReadFile(t, filepath.Join(pki, "client-db1/client-cert.pem")), 0o600)
		}, "nbd_tls: tls: private key does not match public key"},
		{"empty CA", "", others, func() error { return os.WriteFile(ca, nil, 0o600) }, "ca-cert.pem: no certificate in it"},
		{"no file", "", others, func() error { return os.Remove(s.conf) }, "conf.toml: no such file"},
	} {
		s.install(renewed)
		s.configure(tt.top, tt.tables)
		if tt.spoil != nil {
			if err := tt.spoil(); err != nil {
				t.Fatal(err)
			}
		}
		s.reload()
		if !canWrite(t, standing) {
			t.Fatalf("%s: the attachment was cut", tt.name)
		}
		if _, err := s.open(pki, "db1", "vol1?readonly"); err != nil {
			t.Errorf("%s: a permitted client is rejected: %v", tt.name, err)
		}
		if _, err := s.open(renewed, "db1", "vol1?readonly"); err == nil {
			t.Errorf("%s: the new keys took effect", tt.name)
		}
		if _, err := s.open(pki, "db2", "vol1?readonly"); err == nil {
			t.Errorf("%s: the new permissions took effect", tt.name)
		}
		want = append(want, `level=ERROR msg="configuration not reloaded; nothing has changed" err="`, tt.want)
	}
	s.install(pki)
	s.configure("", others)
	s.reload()
	if canWrite(t, standing) {
		t.Error("what is right after all took no effect")
	}
	want = append(want, `msg="configuration reloaded"`, "changed=[nbd_tls.client]")
	log := s.end()
	wantLog(t, log, want...)
	if n := strings.Count(log, "configuration reloaded"); n != 1 {
		t.Errorf("%d configurations were taken, want 1", n)
	}
}

// A missing image used to block every reload, and with it new certificates and permissions.
func TestReloadToleratesAnAlreadyMissingImage(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1", "--for-client", "db2")
	const missing = "[[volume]]\nname = \"vol2\"\nsize = \"1MiB\"\nimage = \"/dev/blockrepl/missing\"\n"
	s := startReloadable(t, pki, missing+"[[nbd_tls.client]]\nname = \"db1\"\n")
	// One that is wrong since this reload would keep the volume away at the next start.
	s.configure("", missing+strings.NewReplacer("vol2", "vol3", "missing", "mistyped").Replace(missing)+"[[nbd_tls.client]]\nname = \"db2\"\n")
	s.reload()
	if _, err := s.open(pki, "db2", "vol0?readonly"); err == nil {
		t.Error("the new permissions took effect beside a new image that is wrong")
	}
	s.configure("", missing+"[[nbd_tls.client]]\nname = \"db2\"\n")
	s.reload()
	if _, err := s.open(pki, "db2", "vol0?readonly"); err != nil {
		t.Errorf("the new permissions took no effect: %v", err)
	}
	wantLog(t, s.end(), `msg="configuration not reloaded; nothing has changed"`, "no device /dev/blockrepl/mistyped",
		`msg="configuration reloaded"`, "changed=[nbd_tls.client]")
}

func TestReloadDisconnectsOnlyRevokedClients(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1", "--for-client", "db2", "--for-client", "reader", "--for-client", "backup")
	client := func(name, rest string) string { return "[[nbd_tls.client]]\nname = \"" + name + "\"\n" + rest }
	s := startReloadable(t, pki, client("db1", "")+client("db2", "")+client("reader", "")+client("backup", "access = \"read-only\"\n"))
	revoked, demoted := s.mustOpen(pki, "db1", "vol0"), s.mustOpen(pki, "db2", "vol1")
	reader, backup, elsewhere := s.mustOpen(pki, "reader", "vol0?readonly"), s.mustOpen(pki, "backup", "vol0"), s.mustOpen(pki, "backup", "vol1")
	for _, c := range []*nbdtest.Client{revoked, demoted} {
		if !canWrite(t, c) {
			t.Fatal("cannot write before")
		}
	}
	// db1 is gone, db2 and reader may only read, backup has lost vol1.
	s.configure("", client("db2", "access = \"read-only\"\n")+client("reader", "access = \"read-only\"\n")+
		client("backup", "access = \"read-only\"\nvolumes = [\"vol0\"]\n"))
	s.reload()
	for name, c := range map[string]*nbdtest.Client{"revoked": revoked, "writer that may only read": demoted, "reader of another volume": elsewhere} {
		if canRead(t, c) {
			t.Errorf("%s: continues", name)
		}
	}
	for name, c := range map[string]*nbdtest.Client{"reader that could have written": reader, "reader": backup} {
		if !canRead(t, c) {
			t.Errorf("%s: was cut", name)
		}
	}
	const readOnly = 1 << 1
	if _, err := s.open(pki, "db1", "vol0"); err == nil {
		t.Error("revoked: is let in again")
	}
	if _, err := s.open(pki, "backup", "vol1"); err == nil {
		t.Error("reader of another volume: is let in again")
	}
	if c := s.mustOpen(pki, "db2", "vol1"); !c.Export.Has(readOnly) || !canRead(t, c) {
		t.Error("writer that may only read: is not offered the volume read-only")
	}
	// A client that gains permissions keeps its connection.
	s.configure("", client("db1", "")+client("reader", "")+client("backup", ""))
	s.reload()
	if c := s.mustOpen(pki, "db1", "vol0"); !canWrite(t, c) {
		t.Error("permitted again: does not write")
	}
	if !canRead(t, reader) || !canRead(t, backup) {
		t.Error("a client that gained permissions was disconnected")
	}
	log := s.end()
	for _, v := range []struct {
		name, volume string
		writes       bool
	}{{"db1", "vol0", true}, {"db2", "vol1", true}, {"backup", "vol1", false}} {
		wantLog(t, log, fmt.Sprintf(`msg="client lost its permission; its connection is closed" name=%s addr="unix:uid=%d" volume=%s writes=%t`,
			v.name, os.Getuid(), v.volume, v.writes))
	}
	// The last reload also revoked db2's new connection.
	if n := strings.Count(log, "lost its permission; its"); n != 4 {
		t.Errorf("%d connections were closed, want 4: %s", n, log)
	}
}

func TestReloadChangesTheLogLevel(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h")
	s := startReloadable(t, pki, "")
	// comeAndGo makes a line of level debug, and returns when it is written.
	comeAndGo := func() {
		conn, err := net.Dial("unix", filepath.Join(s.dir, "nbd"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.(*net.UnixConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 512)
		for err == nil {
			_, err = conn.Read(buf)
		}
	}
	for _, level := range []string{"", "debug", "error", "info"} {
		if level != "" {
			s.configure("log_level = \""+level+"\"", "")
			s.reload()
		}
		comeAndGo()
	}
	log := s.end()
	if n := strings.Count(log, `level=DEBUG msg="nbd negotiation ended"`); n != 1 {
		t.Errorf("%d lines of level debug, want 1, of the time when it was set", n)
	}
	if n := strings.Count(log, "changed=[log_level]"); n != 3 {
		t.Errorf("%d reloads are logged, want all 3, whatever the level", n)
	}
	wantLog(t, log, "changed=[log_level]", "level=DEBUG", "changed=[log_level]", "changed=[log_level]", "msg=stopping")
}

func TestReloadNamesUnappliedSettings(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1")
	s := startReloadable(t, pki, "")
	if code, out, errs := runHere(t, "check", "--reload", "--config", s.conf); code != 0 || strings.Contains(out, "reload") {
		t.Errorf("check --reload beside the running server: exit %d: %s%s", code, out, errs)
	}
	if code, _, errs := runHere(t, "volume", "resize", "vol1", "24MiB", "--admin", s.admin); code != 0 {
		t.Fatalf("resize: exit %d: %s", code, errs)
	}
	standing := s.mustOpen(pki, "db1", "vol0")
	text := string(cmdtest.ReadFile(t, s.conf))
	for _, change := range [][2]string{
		{s.admin, s.admin + "2"}, {`mode = "require"`, `mode = "allow"`}, {"[nbd_tls]", "[limits]\nhandshakes = 9\n[nbd_tls]"},
		{"name = \"vol0\"\nsize = \"16MiB\"", "name = \"vol0\"\nsize = \"1GiB\"\non_degraded = \"continue\"\nkeep = \"1GiB\"\nshared = true"},
		{"name = \"vol1\"\nsize = \"16MiB\"", "name = \"vol1\"\nsize = \"24MiB\""}, // as it is: nothing to name
		{"vol1.img", "vol1-other.img"},
	} {
		if !strings.Contains(text, change[0]) {
			t.Fatalf("the configuration lacks %q", change[0])
		}
		text = strings.Replace(text, change[0], change[1], 1)
	}
	text += "\n[[volume]]\nname = \"vol2\"\nsize = \"1MiB\"\n"
	if err := os.WriteFile(s.conf, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	previews(t, s.conf, "no server answers at "+s.admin+"2, so nobody can tell what a reload would not change; if `admin` is new in the file, the reload opens it")
	edited := filepath.Join(s.dir, "edited.toml")
	if err := os.WriteFile(edited, []byte(strings.Replace(text, s.admin+"2", s.admin, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	previews(t, edited, "a reload does not change this; restart the server: limits.handshakes, nbd_tls, volume.vol1.image",
		"a reload does not change this; type the command: volume.vol0.size: blockrepl volume resize vol0 1GiB",
		"a reload does not change this; type the command: volume.vol0.on_degraded: blockrepl volume set vol0 on_degraded=continue",
		"a reload does not change this; type the command: volume.vol0.keep: blockrepl volume set vol0 keep=1GiB",
		"a volume keeps its own value, whatever this file says: volume.vol0.shared (has false)")
	s.reload()
	s.reload() // named until it is so
	if !canWrite(t, standing) {
		t.Error("the attachment was cut")
	}
	runUntil(t, "vol2", "status", "--admin", s.admin+"2")
	line := `level=WARN msg="part of the configuration is not in force" need_restart="limits.handshakes, nbd_tls, volume.vol1.image" ` +
		`by_command="volume.vol0.size: blockrepl volume resize vol0 1GiB; volume.vol0.on_degraded: blockrepl volume set vol0 on_degraded=continue; ` +
		`volume.vol0.keep: blockrepl volume set vol0 keep=1GiB" as_created="volume.vol0.shared (has false)"`
	log := s.end()
	wantLog(t, log, line, `changed="[admin volume.vol2]"`, line, "changed=[]")
	if n := strings.Count(log, "is not in force"); n != 2 {
		t.Errorf("%d warnings, want one each: %s", n, log)
	}
}

// previews runs check --reload and expects a note for each of want.
func previews(t *testing.T, conf string, want ...string) {
	t.Helper()
	code, out, errs := runHere(t, "check", "--reload", "--config", conf)
	lines := strings.Split(out, "\n")
	for _, w := range want {
		if w = conf + ": note: " + w; code != 0 || !slices.Contains(lines, w) {
			t.Errorf("check --reload: exit %d, lacks %q: %s%s", code, w, out, errs)
		}
	}
}

// awaitReader waits until the server opens the FIFO, and returns a function that supplies its content.
func awaitReader(t *testing.T, path string) (give func(text string)) {
	t.Helper()
	opened := make(chan *os.File, 1)
	go func() { // ends when the server has opened the pipe, or with the test binary
		if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
			opened <- f
		}
	}()
	select {
	case f := <-opened:
		t.Cleanup(func() { f.Close() })
		return func(text string) {
			t.Helper()
			if _, err := f.WriteString(text); err != nil {
				t.Fatal(err)
			}
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
		}
	case <-time.After(cmdtest.Timeout):
		t.Fatal("nobody reads the configuration")
		return nil
	}
}

func TestSignalsBeforeServingAndStopsDuringAReload(t *testing.T) {
	dir := t.TempDir()
	s := &reloadable{t: t, dir: dir, conf: filepath.Join(dir, "conf.toml")}
	if err := syscall.Mkfifo(s.conf, 0o600); err != nil {
		t.Fatal(err)
	}
	path, next := cmdtest.NotifySocket(t)
	s.next = next
	text := fmt.Sprintf("cluster = \"lab\"\nid = \"a\"\ndata = %q\nnbd = [%q]\nadmin = %q\n[[volume]]\nname = \"vol0\"\nsize = \"1MiB\"\n",
		filepath.Join(dir, "data"), "unix:"+filepath.Join(dir, "nbd"), "unix:"+filepath.Join(dir, "admin"))
	s.Child = cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + path}, "blockrepl", "serve", "--config", s.conf)
	give := awaitReader(t, s.conf)
	s.signal(syscall.SIGHUP) // it has not even read its configuration
	give(text)
	if got := next(); got != "READY=1" {
		t.Fatalf("message %q, want READY=1", got)
	}
	awaitReader(t, s.conf)(text)
	s.wantReload()

	// Bug this prevents: a reload whose file does not come held up the stop.
	s.signal(syscall.SIGHUP)
	awaitReader(t, s.conf)
	if got := next(); !strings.HasPrefix(got, "RELOADING=1") {
		t.Fatalf("message %q, want RELOADING=1", got)
	}
	s.signal(syscall.SIGTERM)
	if got := next(); got != "STOPPING=1" {
		t.Errorf("message %q, want STOPPING=1", got)
	}
	if err := s.Wait(); err != nil {
		t.Errorf("SIGTERM during a reload: %v", err)
	}
	wantLog(t, s.Log.String(), "msg=serving", "configuration reloaded", "msg=stopping", "a reload was still reading its files")
}

// A volume removed or renamed by command needs no restart once the file agrees.
func TestReloadRespectsVolumeCommands(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1")
	s := startReloadable(t, pki, "")
	s.mustOpen(pki, "db1", "vol0") // waits until the volume is created
	s.mustOpen(pki, "db1", "vol1")
	for _, args := range [][]string{{"volume", "rename", "vol0", "db"}, {"volume", "remove", "vol1", "--yes", "--disconnect", "--no-majority", "--accept-loss"}} {
		if code, _, errs := runHere(t, append(args, "--admin", s.admin)...); code != 0 {
			t.Fatalf("%v: exit %d: %s", args, code, errs)
		}
	}
	code, out, errs := runHere(t, "check", "--reload", "--config", s.conf)
	if code != 0 || !strings.Contains(out, `call it "db" in`) || !strings.Contains(out, "take its [[volume]] table out") {
		t.Errorf("check --reload does not name both outdated tables: exit %d: %s%s", code, out, errs)
	}
	s.reload()
	text := string(cmdtest.ReadFile(t, s.conf))
	first, rest, _ := strings.Cut(text, "[[volume]]\nname = \"vol1\"")
	_, rest, _ = strings.Cut(rest, "[nbd_tls]")
	text = strings.Replace(first, `name = "vol0"`, `name = "db"`, 1) + "[nbd_tls]" + rest
	if err := os.WriteFile(s.conf, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s.reload()
	log := s.end()
	wantLog(t, log, `call it \"db\" in`, "take its [[volume]] table out", "configuration reloaded", "configuration reloaded")
	if strings.Contains(log, "is not in force") || strings.Count(log, "cannot be added") != 2 {
		t.Error(log)
	}
}

// Changing addresses keeps existing connections and never leaves the server unreachable.
func TestReloadMovesAddresses(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1")
	s := startReloadable(t, pki, "")
	standing := s.mustOpen(pki, "db1", "vol0")
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	text := string(cmdtest.ReadFile(t, s.conf))
	change := func(pairs ...string) {
		t.Helper()
		if err := os.WriteFile(s.conf, []byte(strings.NewReplacer(pairs...).Replace(text)), 0o600); err != nil {
			t.Fatal(err)
		}
		s.reload()
		if !canWrite(t, standing) {
			t.Error("the attachment was cut")
		}
	}
	answers := func(socket string) bool {
		conn, err := net.Dial("unix", s.dir+"/"+socket)
		if err != nil {
			return false
		}
		return conn.Close() == nil
	}
	// One of them cannot be opened, so none is.
	change(`/nbd"]`, `/nbd2"]`, `/admin"`, "/admin2\"\nmetrics = \""+busy.Addr().String()+`"`)
	if !answers("nbd") || !answers("admin") || answers("nbd2") || answers("admin2") {
		t.Error("addresses have changed although one was in use")
	}
	change(`/nbd"]`, `/nbd2"]`, `/admin"`, `/admin2"`)
	if answers("nbd") || answers("admin") || !answers("nbd2") || !answers("admin2") {
		t.Error("the server does not listen at the new addresses")
	}
	change(`/nbd"]`, `/nbd2", "unix:`+s.dir+`/nbd"]`)
	if !answers("nbd") || !answers("nbd2") || !answers("admin") || answers("admin2") {
		t.Error("the server does not listen at the second address as well")
	}
	wantLog(t, s.end(), "configuration not reloaded; nothing has changed", "is in use by another process", `changed="[nbd admin]"`, `changed="[nbd admin]"`)
}
