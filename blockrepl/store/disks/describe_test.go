package disks

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

func TestDescriptionOfVersion1IsRead(t *testing.T) {
	sh := descriptionStore{host: OS{Files: datadir.OSFiles{}}, run: ungated, path: "testdata/v1/v-00000000002a.img"}
	d, err := sh.read()
	if err != nil || d.Cluster != "r46000" || d.Name != "v" || d.Size != 112<<20 || d.Volume.IsZero() || d.Standing != client.StandingInSync || d.Options["servers"] != "a,b,c" {
		t.Errorf("got %+v, %v", d, err)
	}
}

func TestDescriptionOfAPinnedImageIsFoundByItsWholePath(t *testing.T) {
	for path, want := range map[string]string{"/dev/vg0/db": "v", "/dev/vg1/db": ""} {
		sh := descriptionStore{host: OS{Files: datadir.OSFiles{}}, run: ungated, path: "testdata/v1/" + pinnedName(path)}
		if d, err := sh.read(); d.Name != want {
			t.Errorf("%s: got %+v, %v", path, d, err)
		}
	}
}
