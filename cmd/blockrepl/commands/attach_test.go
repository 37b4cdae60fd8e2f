package commands

import (
	"bytes"
	"context"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/urfave/cli/v2"
)

// The hint used to be "blockrepl attach vol1", which is not a valid command.
func TestAttachHintIsAValidCommand(t *testing.T) {
	const servers = "\n[[server]]\nid = \"a\"\naddr = \"10.0.0.1:10810\"\n[[server]]\nid = \"b\"\naddr = \"[fd00::2]:10810\"\n"
	for _, tt := range []struct {
		config string
		ids    []string
		want   string
	}{
		{`nbd = ["0.0.0.0:10809"]` + servers, nil, "10.0.0.1:10809 [fd00::2]:10809"},
		{`nbd = ["10.0.0.1:99"]` + servers, []string{"b", "d"}, "[fd00::2]:99"},
		{`nbd = ["127.0.0.1:10809"]` + servers, nil, "127.0.0.1:10809"},
		{`nbd = ["unix:/run/nbd"]` + servers, nil, "unix:/run/nbd"},
		{"", nil, "SERVER…"},
	} {
		path := filepath.Join(t.TempDir(), "blockrepl.toml")
		if err := os.WriteFile(path, []byte(tt.config), 0o600); err != nil {
			t.Fatal(err)
		}
		set := flag.NewFlagSet("", flag.ContinueOnError)
		set.String("config", path, "")
		got := attachHint(cli.NewContext(nil, set, nil), "vol1", tt.ids...)
		if !strings.HasSuffix(got, "blockrepl attach "+attach.FreeDevice()+" vol1 "+tt.want) {
			t.Errorf("%q, %v: %q, want %q", tt.config, tt.ids, got, tt.want)
		}
	}
}

func TestAttachListsItsOptions(t *testing.T) {
	for _, tt := range []struct{ words, want string }{
		{"/dev/nbd0 --silence 3m", "--silence 3m: want whole seconds, from 1s to 2m"},
		{"/dev/nbd0 --silence 500ms", "from 1s to 2m"},
		{"/dev/nbd0 --give-up 500ms", "--give-up 500ms: want whole seconds, at least 1s"},
		{"/dev/nbd0 --give-up 0s", "at least 1s"},
		{"/dev/nbd0 --request-timeout 50ms", "--request-timeout 50ms: want whole milliseconds, from 100ms to 24h"},
		{"/dev/nbd0 --request-timeout 0s", "at least 100ms"},
		{"/dev/nbd0 --connections 0", "--connections 0: want 1 to 16"},
		{"/dev/nbd0 --connections 17", "--connections 17: want 1 to 16"},
		{"/dev/nbd0 --connections 2 --at monday --writable", "leave out --connections"},
		{"/dev/sda", "is not an NBD device"},
		{"nbd01", "is not an NBD device"},
	} {
		var out, errs bytes.Buffer
		words := append([]string{"blockrepl", "attach"}, strings.Fields(tt.words)...)
		code := run(context.Background(), append(words, "vol0", "127.0.0.1:1"), &out, &errs)
		if code != term.ExitUsage || !strings.Contains(errs.String(), tt.want) {
			t.Errorf("%s: exit %d, %q, want %q", tt.words, code, errs.String(), tt.want)
		}
	}
}
