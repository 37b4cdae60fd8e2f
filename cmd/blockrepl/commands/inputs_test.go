package commands

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// runWith parses a line as Run does, but calls action in place of the command.
func runWith(t *testing.T, words []string, action cli.ActionFunc) (warnings string, err error) {
	var stderr strings.Builder
	app := newApp(io.Discard, &stderr)
	walk(app.Commands, nil, func(_ []string, c *cli.Command) { c.Action = action })
	in := &invocation{line: parseLine(app.Commands, words)}
	err = app.RunContext(context.WithValue(t.Context(), invocationKey{}, in), append([]string{app.Name}, in.ordered()...))
	return stderr.String(), err
}

// Bug: a second --volumes replaced the first, and cut a team off its disks.
func TestNoCommandDropsARepeatedFlag(t *testing.T) {
	walk(newApp(io.Discard, io.Discard).Commands, nil, func(path []string, command *cli.Command) {
		for _, f := range command.Flags {
			name := f.Names()[0]
			values := []string{"0", "1"}
			if _, ok := f.(*cmdline.DurationFlag); ok {
				values[1] = "7d"
			}
			var got []string
			warnings, err := runWith(t, slices.Concat(path, []string{"--" + name + "=" + values[0], "--" + name + "=" + values[1]}), func(c *cli.Context) error {
				got = c.StringSlice(name)
				return nil
			})
			said := fmt.Sprint(err)
			if slices.Contains(overridable, name) {
				said = warnings
			}
			if !slices.Equal(got, values) && !strings.Contains(said, "--"+name+" is given twice") {
				t.Errorf("%v --%s twice: got %q, %v, %q", path, name, got, err, warnings)
			}
		}
	})
}

func TestFlagsThatWouldBeMisreadAreRefused(t *testing.T) {
	for line, want := range map[string]string{
		"audit --last 010": "octal", "backup restore db --at=": "--at is empty", "backup restore db --at a --at b": "--at is given twice",
		"audit --last 10 --last=10 --json --json": "<nil>", "audit --timeout 1s --timeout 2s": "<nil>",
		"audit --timeout 1s --timeout 2s --last 1 --last 2": "--last is given twice",
	} {
		_, err := runWith(t, strings.Fields(line), func(*cli.Context) error { return nil })
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}

func TestDurationInTheEnvironmentTakesDays(t *testing.T) {
	t.Setenv("BLOCKREPL_IO_TIMEOUT", "1d")
	var got time.Duration
	_, err := runWith(t, []string{"check"}, func(c *cli.Context) error {
		got = c.Duration("io-timeout")
		return nil
	})
	if err != nil || got != 24*time.Hour {
		t.Errorf("got %v, %v, want 24h", got, err)
	}
}

func TestProjectFlagsTakeWhatPeopleType(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.do("project create shop --volumes a-* --volumes b-* --quota unlimited --max-volumes unlimited", 0, "a-*,b-*")
		o.do("project set shop --quota 500", term.ExitUsage, "needs a unit, as in 500GiB")
		o.do("project set shop --quota 1073741824", 0, "1 GiB")
		o.do("project set shop --max-retained 500", term.ExitUsage, "needs a unit")
		o.do("project set shop --max-retained 5GiB --dry-run", 0, "retains 0 B of 5 GiB")
		o.do("project list", 0, "0 B of 2 GiB")
		o.do("project set shop --quota 4GiB --max-retained off", 0, "retains 0 B\n")
		o.do("project set shop --max-retained default", 0, "retains 0 B of 8 GiB")
		o.do("project set shop --max-archived 500", term.ExitUsage, "needs a unit")
		o.do("project set shop --max-archived 7GiB", 0, "backups take 0 B of 7 GiB")
		o.do("project show shop", 0, "0 B of 7 GiB")
		o.do("project set shop --max-archived off", 0, "backups take 0 B\n")
	})
}

// Bug: at noon, --until 17:00 meant yesterday, and so the trail of today's office hours was empty.
func TestUntilFollowsSince(t *testing.T) {
	now := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	for _, c := range [][3]string{
		{"09:00", "17:00", "20 17:00"}, {"13:00", "17:00", "19 17:00"}, {"22:00", "06:00", "20 06:00"}, {"", "17:00", "20 17:00"},
		{"7d", "17:00", "20 17:00"}, {"2026-12-01 09:00", "17:00", "01 17:00"}, {"-7d", "1d", "19 12:00"},
		{"1d", "7d", ""}, {"2026-12-01", "2026-12-01", "02 00:00"}, {"1h", "now", "20 12:00"}, {"", "2026-02-30", ""}, {"1h", "09:00", ""},
	} {
		_, until, err := parseSpan(c[0], c[1], now)
		if (err != nil) != (c[2] == "") || err == nil && until.Format("02 15:04") != c[2] {
			t.Errorf("%q: got %v, %v", c, until, err)
		}
	}
}

// Bug: a comment in the file became the user and the secret.
func TestSecretFileIsReadAsMeantOrRefused(t *testing.T) {
	for _, text := range []string{"# production-db\nvm1 s#cret=\n", "\ufeff; note\r\nvm1:s#cret= \r\n  #old:secret"} {
		if got, err := parseShareSecret(text, true); err != nil || got != (client.ShareSecret{User: "vm1", Password: "s#cret="}) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"\"vm1 secret\" \r\n", "vm1:'secret'", "vm1: secret", "vm1:secret #db", "user=vm1 password=secret", "v\x00 \x00s\x00", "# a"} {
		if _, err := parseShareSecret(text, true); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// Bug: HTTP libraries that name no protocol in the TLS handshake got "bad certificate".
func TestAPIAnswersWithoutALPN(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-admin", "eve", "--for-viewer", "wall")
	addr := commandServer(t, pki, "lab")
	for holder, want := range map[string]int{"admin-eve": http.StatusOK, "view-wall": http.StatusForbidden} {
		conf, err := client.LoadTLS(pki + "/" + holder)
		if err != nil {
			t.Fatal(err)
		}
		plain := &tls.Config{Certificates: conf.Certificates, InsecureSkipVerify: true}
		web := http.Client{Transport: &http.Transport{TLSClientConfig: plain, DisableKeepAlives: true}, Timeout: time.Minute}
		answer, err := web.Post("https://"+addr+"/v1/volumes/vol0/verify", "application/json", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		if answer.StatusCode != want {
			t.Errorf("%s: got %s, want %d", holder, answer.Status, want)
		}
	}
}

// archiveRecorder keeps the request that it gets, and never answers.
type archiveRecorder struct{ client.SetArchiveRequest }

func (a *archiveRecorder) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return nil, io.EOF
	}
	return nil, cmp.Or(json.NewDecoder(r.Body).Decode(&a.SetArchiveRequest), io.EOF)
}

func TestArchiveTimesAreSentInTheirStandardSpelling(t *testing.T) {
	var got archiveRecorder
	Run(t.Context(), strings.Fields("backup archive set keep=unlimited lock=30d bases= --yes"),
		Env{Stdout: io.Discard, Stderr: io.Discard, Transport: func(client.Addr) http.RoundTripper { return &got }})
	if want := map[string]string{"keep": "0s", "lock": "720h", "bases": ""}; !maps.Equal(got.Values, want) {
		t.Errorf("got %v, want %v", got.Values, want)
	}
}
