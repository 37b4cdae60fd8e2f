package commands

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

// reportOf runs the command and returns the archive's files by name.
func reportOf(t *testing.T, args ...string) map[string]string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "report.tar.gz")
	if code, out, errs := runHere(t, append([]string{"report", "--output", path}, args...)...); code != term.ExitOK {
		t.Fatalf("report: exit %d: %s%s", code, out, errs)
	}
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the archive: %v, %v, want the mode 0600", st, err)
	}
	if code, _, _ := runHere(t, "report", "--output", path); code != term.ExitError {
		t.Errorf("a second report to the same file: exit %d", code)
	}
	zipped, err := gzip.NewReader(bytes.NewReader(cmdtest.ReadFile(t, path)))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for in := tar.NewReader(zipped); ; {
		h, err := in.Next()
		if err == io.EOF {
			return files
		}
		text, err := io.ReadAll(in)
		if h == nil || err != nil {
			t.Fatal(h, err)
		}
		files[filepath.Base(h.Name)] = string(text)
	}
}

func TestReportHasTheFactsAndNoSecrets(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	// Every secret contains the word planted, except these.
	archiveKey, token, content := strings.Repeat("5e", 32), client.NewJoinToken(new(x509.Certificate)).Text(), strings.Repeat("Z", 64)
	t.Setenv("AWS_SESSION_TOKEN", "planted-in-the-environment")
	write("credentials", "aws_access_key_id = planted-id\naws_secret_access_key = planted/access+key\n")
	text := fmt.Sprintf(`# the password is planted-in-a-comment
cluster = "lab"
id = "a"
data = "%[1]s/data"
nbd = ["unix:%[1]s/nbd"]
peers = "127.0.0.1:0"
admin = "unix:%[1]s/admin"
[hook]
command = ["/bin/sh", "-c", "echo plan''ted-by-the-hook; exit 1", "--auth=planted&argument"]
[archive]
url = "s3://planted-bucket/planted-prefix?endpoint=http://127.0.0.1:1&credentials=%[1]s/credentials"
key = %[2]q
[[volume]]
name = "vol0"
size = "1MiB"
`, dir, write("archive.key", archiveKey+"\n"))
	file := write("blockrepl.toml", text)
	notify, next := cmdtest.NotifySocket(t)
	s := cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, "blockrepl", "serve", "--config", file)
	next()
	writeBlock(t, dir+"/nbd", content[0])
	check := func(when string, files map[string]string, want map[string]string) {
		t.Helper()
		for name, fact := range want {
			if !strings.Contains(files[name], fact) {
				t.Errorf("%s: %s lacks %q: %s%s", when, name, fact, files[name], files["missing.txt"])
			}
		}
		for name, text := range files {
			if strings.HasSuffix(name, ".json") && !json.Valid([]byte(text)) {
				t.Errorf("%s: %s is not valid", when, name)
			}
			for _, secret := range []string{"planted", "ted-by-the-hook", archiveKey, token, content} {
				if i := strings.Index(text, secret); i >= 0 {
					t.Errorf("%s: %s has a secret: %s", when, name, text[max(0, i-80):i+len(secret)])
				}
			}
		}
	}
	check("running", reportOf(t, "--admin", "unix:"+dir+"/admin"), map[string]string{"versions.txt": version, "status.json": `"vol0"`,
		"events.json": "the server started", "metrics.txt": "blockrepl_", "running.toml": `"lab"`, "blockrepl.toml": `url = "s3://`})

	s.Stop(t, syscall.SIGTERM)
	log := write("log", s.Log.String()+strings.Join([]string{
		"blockrepl join 10.0.0.1:10810 " + token, "-----BEGIN PRIVATE KEY-----\nplantedAAAA\n-----END PRIVATE KEY-----",
		"got planted-in-the-environment, planted-id, planted/access+key and " + archiveKey, `{"args":"--auth=planted\u0026argument"}`,
		"POST https://example.org/planted-path", "DB_PASSWORD=planted-elsewhere", `{"api_key":"planted-in-json"}`, "client db1 token=1234 is late\n",
	}, "\n"))
	write("blockrepl.toml", text+"pasword = \"planted-under-a-typo\"\n")
	check("down", reportOf(t, "--config", file, "--log-file", log), map[string]string{"events.txt": "the server started",
		"log-1.txt": "client db1 token=1234 is late", "blockrepl.toml": "pasword", "missing.txt": "the server's answers"})

	write("blockrepl.toml", text+"url = \"planted-without-an-end\n")
	check("damaged", reportOf(t, "--config", file), map[string]string{"missing.txt": "line 16 is not valid TOML"})
}

func TestReportKeepsTheWholeLinesAtTheEndOfALongLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path, []byte("first\n"+strings.Repeat("x", 3*partMax)+"\nlast\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readEnd(path); err != nil || got != "last\n" {
		t.Errorf("got %d bytes, %v, want the last line", len(got), err)
	}
}

// The operator has corrected the file by the time of the report, so only the log has the secret.
func TestReportOmitsSecretsThatARefusalQuoted(t *testing.T) {
	dir := t.TempDir()
	file, log := filepath.Join(dir, "blockrepl.toml"), filepath.Join(dir, "log")
	good := fmt.Sprintf("cluster = \"lab\"\nid = \"a\"\ndata = \"%s/data\"\nadmin = \"unix:%[1]s/admin\"\n", dir)
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	refusals := `hook: stat /bin/true -u ops:planted: no such file or directory
hook: command "curl -u planted": want an absolute path
archive: "id:planted@bucket": want file:///path or s3://bucket/prefix
archive: endpoint "id:planted@host": want https://host:port
` // as 0.3.0 worded them
	for _, table := range []string{
		"[hook]\ncommand = \"/bin/true -u ops:planted\"", "[hook]\ncommand = \"/bin/true \\n-u planted\"", "[hook]\ncommand = [\"TOKEN planted\"]",
		"[hook]\ncommand = [\"/bin/true\", planted]", "[Archive]\nkey = planted",
		"[archive]\nurl = \"id:planted@bucket\"", "[archive]\nurl = \"s3://id:planted/x@bucket\"", "[archive]\nurl = \"s3://bucket?planted\"",
		"[archive]\nurl = \"s3://bucket?endpoint=id:planted@host\"", "[archive]\nurl = \"s3://bucket?credentials=id:planted\"",
		"[archive]\nurl = \"file:///mnt\"\nkey = \"planted\"", "[peer_tls]\ncert = \"" + file + "\"\nkey = \"planted\"\nca = \"/ca\"",
	} {
		write(file, good+table+"\n")
		code, _, errs := runHere(t, "check", "--reload", "--config", file)
		if code != term.ExitUsage {
			t.Errorf("%s: exit %d, %s", table, code, errs)
		}
		refusals += errs + strconv.Quote(errs) + "\n" // the server's log quotes it
	}
	write(file, good)
	write(log, refusals)
	for line := range strings.Lines(reportOf(t, "--config", file, "--log-file", log)["log-1.txt"]) {
		if strings.Contains(line, "planted") {
			t.Errorf("the report has a secret: %s", line)
		}
	}
}
