package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/urfave/cli/v2"
)

const goodConfig = `
cluster = "lab"
id      = "a"
data    = "/var/lib/blockrepl"
nbd     = ["127.0.0.1:10809", "unix:/run/blockrepl/a.sock"]
peers   = "127.0.0.1:10810"
admin   = "127.0.0.1:10811"
[[server]]
id = "a"
addr = "127.0.0.1:10810"
[[server]]
id = "b"
addr = "127.0.0.1:10820"
[[volume]]
name = "vol0"
size = "1GiB"
servers = ["a", "b"]
on_degraded = "suspend"
keep = "4GiB"
shared = false
`

func parsed(t *testing.T, text string) (*Config, error) {
	t.Helper()
	cfg := Default()
	err := cfg.Parse(text)
	if err == nil {
		cfg.Complete()
	}
	return cfg, err
}

// Bug: the volume of `setup` never healed, and without a line for on_degraded the failure of any server stopped it.
func TestTableWithoutServersGetsTheDefaultsOfVolumeCreate(t *testing.T) {
	base, _, _ := strings.Cut(goodConfig, "[[volume]]")
	base += "[[server]]\nid = \"door\"\naddr = \"127.0.0.1:10830\"\ndoor = true\n[[volume]]\nname = \"vol0\"\nsize = \"1GiB\"\n"
	for keys, want := range map[string]time.Duration{"": time.Hour, `heal_after = "off"`: 0, `servers = ["a", "b"]`: 0, `image = "/dev/vg0/vol0"`: 0} {
		cfg, err := parsed(t, base+keys)
		if err != nil {
			t.Fatal(err)
		}
		got := cfg.ServerOptions(nil, nil).Volumes[0]
		if max(0, got.Placement.HealAfter) != want || got.OnDegraded != 0 || len(got.Servers) != 2 {
			t.Errorf("%q: got %+v, want two servers, no chosen policy, and healing after %v", keys, got, want)
		}
	}
}

func TestConfigurationInTheManualIsValid(t *testing.T) {
	cfg, err := parsed(t, goodConfig)
	if err != nil {
		t.Fatal(err)
	}
	if p := cfg.Check(); len(p) > 0 {
		t.Fatalf("problems: %v", p)
	}
	v := cfg.volume("vol0")
	if v.Size != 1<<30 || v.Keep != 4<<30 || v.OnDegraded != "suspend" || len(v.Servers) != 2 {
		t.Errorf("volume = %+v", v)
	}
	if time.Duration(cfg.PeerTimeout) != 2*time.Second || time.Duration(cfg.IOTimeout) != time.Minute {
		t.Errorf("timeouts %s and %s, want the defaults", cfg.PeerTimeout, cfg.IOTimeout)
	}
}

// Each case changes one thing of the good configuration (old to new; an empty
// old appends) and names the text that the one message must hold.
func TestConfigurationMistakesAreNamed(t *testing.T) {
	const server, volume = "[[server]]\nid = \"b\"\naddr = \"127.0.0.1:10820\"\n", "[[volume]]\n"
	tests := []struct{ name, from, to, want string }{
		{"unknown key", `admin   =`, `amdin   =`, `:7: unknown key "amdin" (did you mean "admin"?)`},
		{"unknown key in a volume", `keep =`, `kep =`, `:19: unknown key "volume.kep" (did you mean "keep"?)`},
		{"unknown table", "", "[nbdtls]\nmode = \"off\"\n", `:21: unknown key "nbdtls" (did you mean "nbd_tls"?)`},
		{"array of tables in two cases", "", "[[Volume]]\nname = \"vol1\"\n", `:21: "Volume" and "volume" are the same key`},
		{"key in two cases", "cluster", "ID = \"b\"\ncluster", `:2: "ID" and "id" are the same key`},
		{"key of a volume in two cases", "", "Size = \"2GiB\"\n", `:21: "volume.Size" and "volume.size"`},
		{"key of an inline table in two cases", "cluster", "disk = [{ name = \"a\", Name = \"b\" }]\ncluster", `"disk.Name" and "disk.name"`},
		{"key in two tables that are merged", "", "[[nbd_tls.client]]\nname = \"a\"\n[[NBD_TLS.client]]\nname = \"b\"\n", `:23: "NBD_TLS.client" and "nbd_tls.client"`},
		{"place as a text in another case", "cluster", "Place = \"north\"\ncluster", "want labels"},
		{"wrong type", `shared = false`, `shared = "perhaps"`, `:20: shared "perhaps": want yes or no`},
		{"option of a later volume", "", volume + "name = \"vol1\"\nkeep = \"much\"\n", `:23: keep "much"`},
		{"servers named and chosen", "", "copies = 2\n", "either name the servers"},
		{"not TOML", `cluster = "lab"`, `cluster = lab`, `:2: `},
		{"no cluster", `cluster = "lab"`, ``, "cluster is missing"},
		{"archive without a scheme", "", "[archive]\nurl = \"backups\"\n", "want file:///path or s3://bucket/prefix"},
		{"secrets in the archive's URL", "", "[archive]\nurl = \"s3://id:secret@backups\"\n", "no place for secrets"},
		{"archive that keeps less than a base", "", "[archive]\nurl = \"file:///mnt\"\nkeep = \"1h\"\n", "archive: keep 1h"},
		{"no id", `id      = "a"`, ``, "id is missing"},
		{"long id", `id      = "a"`, `id = "a-long-name"`, "must have 1 to 8 characters"},
		{"id not among servers", `id      = "a"`, `id = "c"`, `id "c" is not in the list of servers`},
		{"server twice", server, server + strings.Replace(server, "10820", "10830", 1), `server "b" is listed twice`},
		{"same address twice", `addr = "127.0.0.1:10820"`, `addr = "127.0.0.1:10810"`, "have the same addr"},
		{"address used twice", `admin   = "127.0.0.1:10811"`, `admin   = "127.0.0.1:10809"`, "already used for nbd"},
		{"no port", `peers   = "127.0.0.1:10810"`, `peers   = "127.0.0.1"`, `want "host:port"`},
		{"port too large", `admin   = "127.0.0.1:10811"`, `admin   = "127.0.0.1:108110"`, "is not a number from 1 to 65535"},
		{"relative socket", `unix:/run/blockrepl/a.sock`, `unix:a.sock`, "absolute path"},
		{"long socket", `/run/blockrepl/a.sock`, "/" + strings.Repeat("x", 120), "the kernel allows 107"},
		{"peers over a unix socket", `peers   = "127.0.0.1:10810"`, `peers = "unix:/run/p.sock"`, "servers connect over TCP"},
		{"peers off loopback", `peers   = "127.0.0.1:10810"`, `peers = "10.0.0.1:10810"`, "off loopback without TLS"},
		{"peers on every address", `peers   = "127.0.0.1:10810"`, `peers = ":10810"`, "off loopback without TLS"},
		{"another server off loopback", `addr = "127.0.0.1:10820"`, `addr = "10.0.0.2:10810"`, "off loopback without TLS"},
		{"admin off loopback", `admin   = "127.0.0.1:10811"`, `admin = "10.0.0.1:10811"`, "anyone who reaches it may promote"},
		{"half of peer TLS", "", "[peer_tls]\ncert = \"/c.pem\"\n", "set cert, key and ca together"},
		{"TLS mode", "", "[nbd_tls]\nmode = \"maybe\"\n", `mode "maybe": want off, allow or require`},
		{"TLS without certificate", "", "[nbd_tls]\nmode = \"require\"\n", "needs cert and key"},
		{"permission without TLS", "", "[[nbd_tls.client]]\nname = \"db1\"\n", "no client has a name"},
		{"permission of a kind", "", "[nbd_tls]\nmode = \"require\"\ncert = \"/c\"\nkey = \"/k\"\nca = \"/a\"\n[[nbd_tls.client]]\nname = \"db1\"\naccess = \"all\"\n", "want read-write or read-only"},
		{"volume name", `name = "vol0"`, `name = "vol?0"`, `volume "vol?0"`},
		{"volume twice", "", volume + "name = \"vol0\"\nsize = \"1GiB\"\n", `volume "vol0" is listed twice`},
		{"no size", `size = "1GiB"`, ``, "size is missing"},
		{"size no multiple of 512", `size = "1GiB"`, `size = 1048577`, "the next one is 1049088"},
		{"size no number", `size = "1GiB"`, `size = "big"`, `size "big": use a number with a unit, such as "100GiB"`},
		{"size too large", `size = "1GiB"`, `size = "9999999TiB"`, "too large"},
		{"size too small", `size = "1GiB"`, `size = "512B"`, "want 1MiB to 64TiB"},
		{"keep too small", `keep = "4GiB"`, `keep = "1MiB"`, "at least 64MiB"},
		{"volume's server unknown", `servers = ["a", "b"]`, `servers = ["a", "c"]`, `no server "c"`},
		{"volume's server twice", `servers = ["a", "b"]`, `servers = ["a", "a"]`, `server "a" is listed twice`},
		{"on_degraded", `"suspend"`, `"ignore"`, "want suspend, continue or majority"},
		{"relative image", "", "image = \"lv0\"\n", "want an absolute path"},
		{"same image twice", "", "image = \"/d\"\n" + volume + "name = \"vol1\"\nsize = \"1GiB\"\nimage = \"//d\"\n", "have the same image"},
		{"log", "cluster", "log = \"xml\"\ncluster", "want text or json"},
		{"log level", "cluster", "log_level = \"loud\"\ncluster", "want debug, info, warn or error"},
		{"timeout", "cluster", "peer_timeout = \"1ms\"\ncluster", "want 100ms to 10m"},
		{"timeout without unit", "cluster", "peer_timeout = \"2\"\ncluster", `duration "2": use a number with ms, s, m, h or d, such as "2s", "500ms" or "7d"`},
		{"timeout that is a number", "cluster", "io_timeout = 60\ncluster", `key "io_timeout": duration "60": use a number with ms`},
		{"timeout without quotes", "cluster", "peer_timeout = 2s # short\ncluster", `:2: put a number with a unit in quotes, such as "2s"`},
		{"non-breaking space", "cluster", "log\u00a0= \"json\"\ncluster", ":2: this line has the character U+00A0, which only looks like a space"},
		{"rate in bits or bytes", "cluster", "copy_rate = \"200Mb\"\ncluster", "it may mean bits or bytes"},
		{"one address without brackets", `nbd     = [`, `nbd = "127.0.0.1:1" #`, `key "nbd": want a list`},
		{"size without quotes", `size = "1GiB"`, `size = 1 GiB`, `:16: put a number with a unit in quotes, such as "2s" or "1GiB"`},
		{"socket mode", "", "[nbd_socket]\nmode = \"rw\"\n", "want an octal number"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			text := strings.Replace(goodConfig, tt.from, tt.to, 1)
			if tt.from == "" {
				text = goodConfig + tt.to
			}
			cfg, err := parsed(t, text)
			var got []string
			if err != nil {
				got = term.AsFailure(err).Lines()
			} else {
				for _, p := range cfg.Check() {
					got = append(got, p.Error())
				}
			}
			if len(got) != 1 || !strings.Contains(got[0], tt.want) {
				t.Errorf("got %q, want one line with %q", got, tt.want)
			}
		})
	}
}

func TestKeysInAnotherCaseCountIfTheyAreUnambiguous(t *testing.T) {
	cfg, err := parsed(t, `id = "a"
ID = "a"
place = { zone = "x", Zone = "y" }
[Hook]
Command = "/bin/true"
[hook]
timeout = "1s"
[[Disk]]
Name = "one"
[[Disk]]
name = "two"
`)
	if err != nil || len(cfg.Place) != 2 || len(cfg.Disks) != 2 || len(cfg.Hook.Command) != 1 || time.Duration(cfg.Hook.Timeout) != time.Second {
		t.Errorf("got %+v, %v", cfg, err)
	}
}

func TestCopyRateIsReadAsPeopleWriteIt(t *testing.T) {
	for text, want := range map[string]Rate{`"20MiB/s"`: 20 << 20, `"20 MiB"`: 20 << 20, `"200Mbit"`: 25e6, `1048576`: 1 << 20, `"off"`: 0} {
		cfg, err := parsed(t, "copy_rate = "+text+"\n"+goodConfig)
		if err != nil || cfg.CopyRate != want {
			t.Errorf("%s: got %d, %v; want %d", text, cfg.CopyRate, err, want)
		}
	}
}

func TestPeersOffLoopbackAreAllowedWithTLSOrWhenInsecure(t *testing.T) {
	off := strings.ReplaceAll(goodConfig, "127.0.0.1:108", "10.0.0.1:108")
	off = strings.Replace(off, `admin   = "10.0.0.1`, `admin = "127.0.0.1`, 1)
	for name, text := range map[string]string{
		"insecure": strings.Replace(off, "cluster", "insecure = true\ncluster", 1),
		"TLS":      off + "[peer_tls]\ncert = \"/c.pem\"\nkey = \"/k.pem\"\nca = \"/ca.pem\"\n",
	} {
		cfg, err := parsed(t, text)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if p := cfg.Check(); len(p) > 0 {
			t.Errorf("%s: %v", name, p)
		}
	}
}

func TestServersOfOneClusterMustAgree(t *testing.T) {
	load := func(path, text string) *Config {
		cfg, err := parsed(t, text)
		if err != nil {
			t.Fatal(err)
		}
		cfg.Path = path
		return cfg
	}
	a := load("a.toml", goodConfig)
	other := strings.Replace(goodConfig, `id      = "a"`, `id = "b"`, 1)
	if p := Compare([]*Config{a, load("b.toml", other)}); len(p) > 0 {
		t.Fatalf("good ones: %v", p)
	}
	for name, tt := range map[string]struct{ from, to, want string }{
		"same id":         {`id = "b"`, `id = "a"`, "have the same id"},
		"another cluster": {`"lab"`, `"lib"`, `cluster "lib", but a.toml has "lab"`},
		"another size":    {`"1GiB"`, `"2GiB"`, "size 2GiB, but 1GiB in a.toml"},
		"other members":   {`servers = ["a", "b"]`, `servers = ["b", "a"]`, "servers b,a, but a,b"},
		"no such volume":  {`"vol0"`, `"vol1"`, `volume "vol1" is unknown to a.toml`},
		"another address": {`addr = "127.0.0.1:10810"`, `addr = "127.0.0.1:10830"`, `b.toml: server "a": addr "127.0.0.1:10830", but "127.0.0.1:10810" in a.toml`},
		"own address":     {`addr = "127.0.0.1:10820"`, `addr = "127.0.0.1:10821"`, `a.toml: server "b": addr "127.0.0.1:10820", but "127.0.0.1:10821" in b.toml`},
		"one more server": {`[[volume]]`, "[[server]]\nid = \"c\"\naddr = \"127.0.0.1:1\"\n[[volume]]", `a.toml: server "c" of b.toml is missing`},
		"shared":          {`shared = false`, `shared = true`, "shared yes, but no in a.toml"},
		"policy":          {`"suspend"`, `"continue"`, "on_degraded continue, but suspend in a.toml"},
		"one with TLS":    {`[[volume]]`, "[peer_tls]\ncert = \"c\"\nkey = \"k\"\nca = \"a\"\n[[volume]]", "a.toml and b.toml: only one has peer_tls"},
		"another timeout": {"cluster", "peer_timeout = \"5s\"\ncluster", "peer_timeout 5s, but 2s in a.toml"},
	} {
		p := Compare([]*Config{a, load("b.toml", strings.Replace(other, tt.from, tt.to, 1))})
		if len(p) == 0 || !strings.Contains(p[0].Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", name, p, tt.want)
		}
	}
}

// Two files that agree with the first one by themselves, or do not name it, may differ from each other.
func TestCompareReportsAllDifferences(t *testing.T) {
	file := func(id, b, size string) *Config {
		cfg, err := parsed(t, fmt.Sprintf(`cluster = "lab"
id = %q
[[server]]
id = "a"
addr = "Host-A:10810"
[[server]]
id = "b"
addr = %q
[[server]]
id = "c"
addr = "[2001:db8::1]:10810"
[[volume]]
name = "vol0"
size = %q
servers = ["b", "c"]
`, id, b, size))
		if err != nil {
			t.Fatal(err)
		}
		cfg.Path = id + ".toml"
		return cfg
	}
	a, b, c := file("a", "h:2", "1GiB"), file("b", "h:1", "1GiB"), file("c", "h:3", "2GiB")
	a.Volumes = nil // which it has no part in
	b.Servers[0].Addr, b.Servers[2].Addr = "host-a:10810", "[2001:db8:0::1]:10810"
	c.Volumes[0].Shared = true
	var got []string
	for _, p := range Compare([]*Config{a, b, c}) {
		got = append(got, p.Error())
	}
	want := []string{
		`a.toml: server "b": addr "h:2", but "h:1" in b.toml`,
		`c.toml: server "b": addr "h:3", but "h:1" in b.toml`,
		`c.toml: volume "vol0": size 2GiB, but 1GiB in b.toml`,
		`c.toml: volume "vol0": shared yes, but no in b.toml`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestSizes(t *testing.T) {
	for text, want := range map[string]Size{
		"0": 0, "512": 512, "512B": 512, "4KiB": 4096, "4K": 4096, "1 GiB": 1 << 30, "2TiB": 2 << 40, "1GB": 1e9, "1kB": 1000,
		"100g": 100 << 30, "100G": 100 << 30, "100Gi": 100 << 30, "100gib": 100 << 30, "100gb": 100e9, "100GB": 100e9, "100 Gb": 100e9,
		"1.5TiB": 3 << 39, "1.5t": 3 << 39, "1.5TB": 1.5e12, ".5k": 512, "1.50K": 1536, "0.1kB": 100, "64t": 64 << 40,
		// Whole sectors, which 0.1T and 100MB are not.
		"0.1T": 109951162880, "0.1TB": 1e11, "100MB": 100000256, "1.1GiB": 1181116416, "0.3333333333333333333G": 357914112,
	} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("ParseSize(%q) = %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "x", "-1", "-1G", "1.5", "1.5B", "1,5TiB", "1.G", ".", ".G", "1e9", "0x10", "1_000", "1.2.3G", "100GB/s", "1G 1M", "1/2T", "1GiBB", "0.00000000000000000001T", "8388608TiB", "9223372036854775808", "GiB", "+1GiB"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("ParseSize(%q) = %d, want an error", text, got)
		}
	}
	for size, want := range map[Size]string{0: "0B", 1 << 30: "1GiB", 1000: "1000B", 1536 << 10: "1536KiB"} {
		if got := size.String(); got != want {
			t.Errorf("Size(%d) = %q, want %q", int64(size), got, want)
		}
	}
}

func TestVolumeFlag(t *testing.T) {
	var c Config
	if err := c.readVolumeFlag("vol0 size=1GiB servers=a,b keep=1GiB on_degraded=continue shared image=/dev/x"); err != nil {
		t.Fatal(err)
	}
	v := c.Volumes[0]
	if v.Name != "vol0" || v.Size != 1<<30 || len(v.Servers) != 2 || v.Keep != 1<<30 || v.OnDegraded != "continue" || !v.Shared || v.Image != "/dev/x" {
		t.Errorf("parsed %+v", v)
	}
	for _, s := range []string{"", "size=1GiB", "vol0 siz=1GiB", "vol0 size=big", "vol0 shared=perhaps"} {
		if err := c.readVolumeFlag(s); err == nil {
			t.Errorf("readVolumeFlag(%q): want an error", s)
		}
	}
}

func TestVolumeSectionTakesEveryOptionAsTyped(t *testing.T) {
	cfg, err := parsed(t, goodConfig+`history = "1d12h"
bookmarks = { hourly = 24, daily = 7 }
scrub-every = "1m"
follow = false
iops = 0
bandwidth = "100Mb"
heal_after = "1w"
label = "team a"
[[volume]]
name = "placed"
size = 1048576
copies = 2
tags = ["ssd", "fast"]
`)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{
		"history 36h, snapshots hourly:24,daily:7, scrub_every 1m, follow off, iops off, bandwidth 100000256B/s, heal_after 7d, label team a",
		"copies 2, tags fast,ssd",
	} {
		if got := cfg.Volumes[i].Options.String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if slips := cfg.Slips(); len(slips) != 2 || !strings.HasPrefix(slips[1], `volume "vol0": scrub_every=1m is read as 1 minute`) {
		t.Errorf("got the warnings %q", slips)
	}
}

func TestSectionWithAWordThatCommandsNowRefuseIsStillRead(t *testing.T) {
	cfg := Default()
	err := cfg.Parse("[[volume]]\nname = \"vol0\"\nsize = \"1MiB\"\nsnapshots = \"unlimited\"\n")
	if slips := cfg.Slips(); err != nil || len(slips) != 1 || !strings.HasSuffix(slips[0], "snapshots=unlimited is read as off") {
		t.Errorf("got %v and the warnings %q", err, slips)
	}
}

func TestInvalidTLSFilesAreReported(t *testing.T) {
	dir := cmdtest.PKI(t, "lab", "server-a")
	certFile, key, ca := cert.ServerFiles(filepath.Join(dir, "server-a"))
	for name, cfg := range map[string]PeerTLS{
		"missing.pem":          {Cert: "/missing.pem", Key: key, CA: ca},
		"no certificate in it": {Cert: certFile, Key: key, CA: key},
	} {
		if _, err := cfg.Load(); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("got %v, want an error with %q", err, name)
		}
	}
	if _, err := cert.VerifyPeer(nil, nil, "lab", time.Now()); err == nil {
		t.Error("no certificate: want an error")
	}
	if got := term.AsFailure(errors.New("x")).Code; got != term.ExitError {
		t.Errorf("plain error: exit %d, want %d", got, term.ExitError)
	}
}

func TestDefaultFileIsUsedOnlyIfNothingElseConfiguresAServer(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ args, path, want string }{
		{"", dir, dir},
		{"--id a", dir, dir},
		{"--config other", dir, "other"},
		{"--cluster lab", dir, ""},
		{"", filepath.Join(dir, "missing"), ""},
	} {
		app := &cli.App{Flags: Flags(), Action: func(ctx *cli.Context) error {
			err := UseDefaultFile(ctx, c.path)
			if got := ctx.String("config"); got != c.want {
				t.Errorf("%+v: the file is %q", c, got)
			}
			return err
		}}
		if err := app.Run(strings.Fields("check " + c.args)); err != nil {
			t.Error(err)
		}
	}
}

// A section created its volume in a group although servers of 0.7.0 were running.
func TestSectionCannotNameAGroup(t *testing.T) {
	cfg := Default()
	for _, err := range []error{cfg.Parse("[[volume]]\nname = \"vol0\"\nsize = \"1MiB\"\ngroup = \"vm1\"\n"), cfg.readVolumeFlag("vol0 group=vm1")} {
		if err == nil || !strings.Contains(err.Error(), "volume set VOLUME group=vm1") {
			t.Errorf("got %v, want a refusal with the command", err)
		}
	}
}
