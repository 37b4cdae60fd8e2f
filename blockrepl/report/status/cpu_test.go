package status

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestServerThatLacksCPUIsNamed(t *testing.T) {
	const (
		unit    = "/system.slice/blockrepl.service"
		some    = "some avg10=99.10 avg60=98.23 avg300=76.27 total=16768416941\n"
		starved = some + "full avg10=3.00 avg60=61.20 avg300=12.00 total=91234567\n"
		busy    = some + "full avg10=80.00 avg60=24.99 avg300=2.00 total=1234567\n"
	)
	for _, tt := range []struct{ name, groups, dir, pressure, want string }{
		{"a starved unit", "0::" + unit + "\n", unit, starved, "61%"},
		{"a starved container", "0::/\n", "", starved, "61%"},
		{"a busy unit", "0::" + unit + "\n", unit, busy, ""},
		{"another group is starved", "0::" + unit + "\n", "/user.slice", starved, ""},
		{"a kernel before 5.13", "0::" + unit + "\n", unit, some, ""},
		{"groups of version 1", "1:cpu:/\n", "/cpu", starved, ""},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(tt.groups)}, "sys/fs/cgroup" + tt.dir + "/cpu.pressure": {Data: []byte(tt.pressure)}}
		if got := shortOfCPU(root, "a").Reason(); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
