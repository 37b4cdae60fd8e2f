package commands

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestStatusNamesTheLimitThatIsReached(t *testing.T) {
	v := client.ClusterVolume{Name: "vol0", Limits: &client.LimitStatus{IOPS: 2000, BandwidthBytes: 100 << 20}}
	if got := extraNotes(&v); len(got) > 0 {
		t.Errorf("an idle volume has the notes %q", got)
	}
	v.Limits.Limited, v.Limits.AtBandwidth = true, true
	want := []string{"vol0: limited: requests wait for bandwidth 100MiB/s"}
	if got := extraNotes(&v); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSetReadsLimits(t *testing.T) {
	in, err := parseSet([]string{"iops=off", "bandwidth=100MiB"})
	q := in.Values.Set()
	if err != nil || *q.IOPS != 0 || *q.BandwidthBytes != 100<<20 {
		t.Errorf("got %+v, %v", q, err)
	}
	if _, err := parseSet([]string{"iops=1"}); err == nil {
		t.Error("iops=1 is accepted")
	}
}
