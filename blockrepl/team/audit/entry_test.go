package audit

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

func TestOnlyListedTextsAreStored(t *testing.T) {
	place := func(url string) any { return &client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: url}} }
	for _, tt := range []struct {
		body any
		want string
	}{
		{nil, "map[] false"},
		{&client.CreateRequest{SizeBytes: 1 << 40, Servers: []string{"a", "b"}, IgnoreSpace: true, NoMajority: true}, "map[ignore_space:true no_majority:true servers:a,b size_bytes:1099511627776] false"},
		{&client.SetRequest{IOPS: new(int64), Backup: new(false)}, "map[backup:false iops:0] false"},
		{&client.JoinRequest{Secret: []byte("SECRET")}, "map[secret:(withheld)] true"},
		{&client.InviteRequest{Server: "d", Keys: "SECRET"}, "map[keys:(withheld) server:d] true"},
		{&client.FollowRequest{Key: "SECRET"}, "map[key:(withheld)] true"},
		{&client.CloneRequest{Options: map[string]string{"iops": "2k", "SECRET": "SECRET"}}, "map[options:(withheld) options.iops:2k] true"},
		{&client.InitRequest{From: "nbd://me:SECRET@host/disk"}, "map[from:(withheld)] true"},
		{place("s3://bucket/prefix"), "map[url:s3://bucket/prefix] false"},
		{place("s3://me:SEC/RET@bucket"), "map[url:(withheld)] true"},
		{place("https://host/bucket?signature=SECRET"), "map[url:(withheld)] true"},
		{place("SECRET"), "map[url:(withheld)] true"},
		{&client.SnapshotRequest{Name: "a\x1b[2J\n"}, `map[name:a\x1b[2J\n] false`},
	} {
		if got := fmt.Sprintln(Arguments(tt.body)); got != tt.want+"\n" {
			t.Errorf("%+v: got %s, want %s", tt.body, got, tt.want)
		}
	}
}

func TestTeamSeesNothingOfAnother(t *testing.T) {
	shop := Scope{Limited: true, Projects: []string{"1"}}
	own := client.AuditVolume{Name: "shop-db", Project: "shop", ProjectID: "1"}
	foreign := client.AuditVolume{Name: "lab-db", Project: "lab", ProjectID: "2"}
	for _, tt := range []struct {
		name    string
		sender  Scope
		volumes []client.AuditVolume
		want    string // "" if the entry is hidden
	}{
		{"an own volume", shop, []client.AuditVolume{own}, "do shop-db force=true to=x"},
		{"a rename into another project", Scope{}, []client.AuditVolume{own, foreign}, "do shop-db"},
		{"an attempt on a foreign volume", shop, []client.AuditVolume{foreign}, ""},
		{"another team's attempt", Scope{Limited: true, Projects: []string{"2"}}, []client.AuditVolume{own}, ""},
		{"an earlier project of that name", Scope{}, []client.AuditVolume{{Name: "shop-db", Project: "shop", ProjectID: "0"}}, ""},
		{"a volume in no project", Scope{}, []client.AuditVolume{{Name: "db"}}, ""},
		{"the whole cluster", Scope{}, nil, ""},
	} {
		e := Entry{Sender: tt.sender, AuditEntry: client.AuditEntry{Command: "do", Volumes: tt.volumes, Error: "lab-db is in the way",
			Args: map[string]string{"to": "x", "force": "true", "image": "/dev/lab", "volumes": "lab-db"}}}
		view, visible := e.viewFor(shop)
		text, _ := json.Marshal(view)
		if visible != (tt.want != "") || wording.AuditSummary(view) != tt.want || strings.Contains(string(text), "lab") {
			t.Errorf("%s: got %t, %s; want %q", tt.name, visible, text, tt.want)
		}
	}
}
