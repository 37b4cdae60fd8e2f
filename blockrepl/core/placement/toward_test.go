package placement

import (
	"fmt"
	"testing"
)

func TestTowardNeverBringsMembersCloser(t *testing.T) {
	for name, tt := range map[string]struct {
		zones  string // of a, b, c, d and e
		change func(*Volume, []Server)
		want   string
	}{
		"not the master":    {"11111", func(_ *Volume, s []Server) { s[0].Disks[0].SizeBytes, s[2].Disks[0].SizeBytes = 9<<30, 1<<30 }, "c to d"},
		"from its own zone": {"12311", func(*Volume, []Server) {}, "a to d"},
		"to a better zone":  {"11231", func(*Volume, []Server) {}, "b to d"},
		"fixed in its zone": {"12311", func(v *Volume, _ []Server) { v.Fixed = map[string]string{"a": "promoted"} }, "the copy on a must stay: promoted"},
		"draining":          {"11111", func(_ *Volume, s []Server) { s[3].Unfit = "draining" }, "draining"},
		"avoided":           {"11111", func(_ *Volume, s []Server) { s[3].Avoid = true }, "a move to that server has failed lately"},
		"witness":           {"11111", func(v *Volume, _ []Server) { v.Witnesses = []string{"d"} }, "d to e"},
		"witness of a zone": {"12134", func(v *Volume, s []Server) { v.Witnesses, s[4].Place[Zone] = []string{"d"}, "1" }, "that server is needed as the witness"},
	} {
		var servers []Server
		for i, zone := range tt.zones {
			servers = append(servers, Server{ID: string(rune('a' + i)), Place: map[string]string{Zone: string(zone)}, Load: oneDisk(100<<30, 90<<30)})
		}
		v := Volume{Copies: []string{"a", "b", "c"}}
		tt.change(&v, servers)
		step, err := v.Toward(servers, "d", "a")
		got := fmt.Sprint(step.From, " to ", step.To)
		if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
