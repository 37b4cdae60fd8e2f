package daemon

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestExportNames(t *testing.T) {
	tests := []struct {
		in   string
		want exportName
	}{
		{"", exportName{}},
		{"vol0", exportName{Volume: "vol0"}},
		{"vol0?", exportName{Volume: "vol0"}},
		{"vol0?client=db1", exportName{Volume: "vol0", Client: "db1"}},
		{"vol0?client=db%201", exportName{Volume: "vol0", Client: "db 1"}},
		{"vol0?client=db1&token=7&takeover", exportName{Volume: "vol0", Client: "db1", Token: 7, Takeover: true}},
		{"vol0?token=7&begin", exportName{Volume: "vol0", Token: 7, Begin: true}},
		{"vol0?token=7&since=12", exportName{Volume: "vol0", Token: 7, Since: 12}},
		{"vol0?takeover=0", exportName{Volume: "vol0"}},
		{"vol0?readonly", exportName{Volume: "vol0", ReadOnly: true}},
		{"vol0?token=7&queues=4", exportName{Volume: "vol0", Token: 7, Queues: 4}},
		{"vol0?backup&at=-7d", exportName{Volume: "vol0", Backup: true, At: "-7d"}},
		{"?stale=ok", exportName{Stale: true}},
	}
	for _, tt := range tests {
		if got, err := parseExportName(tt.in); err != nil || got != tt.want {
			t.Errorf("parseExportName(%q) = %+v, %v, want %+v", tt.in, got, err, tt.want)
		}
	}
}

func TestClientExportNamesAreParsed(t *testing.T) {
	for _, want := range []client.ExportName{
		{}, {Volume: "vol0"}, {Volume: "vol0", Stale: true}, {Volume: "vol0", Client: "a&b=c d+e%?", Token: 1<<64 - 1, Takeover: true, ReadOnly: true},
	} {
		if got, err := parseExportName(want.String()); err != nil || client.ExportName(got) != want {
			t.Errorf("%q is %+v, %v, want %+v", want, got, err, want)
		}
	}
}

func TestInvalidExportNamesAreRefused(t *testing.T) {
	for _, s := range []string{
		"vol0?clinet=db1", "vol0?client=", "vol0?client=%zz", "vol0?client=a%00b", "vol0?token=0", "vol0?token=-1",
		"vol0?token=x", "vol0?stale", "vol0?stale=yes", "vol0?takeover=maybe", "vol0?client=a&client=b", "vol0?a?b",
		"vol0?stale=ok&takeover", "vol0?&", "vol0?queues=4", "vol0?token=1&queues=0", "vol0?token=1&queues=17",
		"vol0?begin", "vol0?since=3", "vol0?token=1&since=0", "vol0?token=1&since=3&takeover", "vol0?token=1&since=3&begin",
		"?backup", "vol0?backup=monday", "vol0?backup&takeover", "vol0?backup&stale=ok", "vol0?backup&token=1", "vol0?backup&servers",
		"vol0?client=" + string(make([]byte, 200)),
	} {
		if got, err := parseExportName(s); err == nil {
			t.Errorf("parseExportName(%q) = %+v, want an error", s, got)
		}
	}
}

func TestCertificateNameOverridesOtherIdentities(t *testing.T) {
	named, plain := exportName{Client: "db1"}, exportName{}
	for _, tt := range []struct {
		n         exportName
		tls, addr string
		want      string
	}{
		{named, "web1", "10.0.0.5", "web1"},
		{named, "", "10.0.0.5", "db1"},
		{plain, "", "10.0.0.5", "10.0.0.5"},
		// The servers' own work has these identities.
		{plain, "rollback", "10.0.0.5", "client/rollback"},
		{exportName{Client: "blockrepl init 2"}, "", "10.0.0.5", "client/blockrepl init 2"},
		{exportName{Client: "blockrepl standby"}, "", "10.0.0.5", "client/blockrepl standby"},
	} {
		if got := tt.n.identity(tt.tls, tt.addr); got != tt.want {
			t.Errorf("identity of %+v, certificate %q, address %q = %q, want %q", tt.n, tt.tls, tt.addr, got, tt.want)
		}
	}
}
