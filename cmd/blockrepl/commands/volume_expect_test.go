package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func init() {
	addLines("volume admit none vm1", "volume expect db", "volume expect none")
}

func TestOnlyWritableDisksAtASocketAreAnnounced(t *testing.T) {
	const domain = `<domain type='kvm' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'><devices>
  <disk type='file'><source file='/images/vm1.qcow2'/></disk>
  <disk type='network'><source protocol='nbd' name='root'><host transport='unix' socket='/run/a.sock'/></source></disk>
  <disk type='network'><source protocol='nbd' name='data?client=vm1&amp;readonly=0'><host transport='unix' socket='/run/a.sock'/></source></disk>
  <disk type='network'><source protocol='nbd' name='cd'><host transport='unix' socket='/run/a.sock'/></source><readonly/></disk>
  <disk type='network'><source protocol='nbd' name='tools?readonly'><host transport='unix' socket='/run/a.sock'/></source></disk>
  <disk type='network'><source protocol='nbd' name='root?at=monday'><host transport='unix' socket='/run/a.sock'/></source></disk>
  <disk type='network'><source protocol='nbd' name='far'><host name='192.0.2.1'/></source></disk>
  <disk type='network'><driver type='qcow2'/><source protocol='nbd' name='image'><host transport='unix' socket='/run/a.sock'/></source></disk>
  <disk type='network'><source protocol='nbd' name='luks'><host transport='unix' socket='/run/a.sock'/><encryption format='luks'/></source></disk>
  <disk type='network'><source protocol='gluster' name='pool/image'><host transport='unix' socket='/run/g.sock'/></source></disk>
 </devices><qemu:commandline>
  <qemu:arg value='-blockdev'/><qemu:arg value='driver=nbd,server.type=unix,server.path=/run/b.sock,export=log?client=vm1'/>
  <qemu:arg value='-blockdev'/><qemu:arg value='driver=nbd,server.type=unix,server.path=/run/b.sock,export=iso,read-only=on'/>
  <qemu:arg value='-blockdev'/><qemu:arg value='driver=nbd,server.type=unix,server.path=/run/b.sock,export=layered,node-name=low'/>
  <qemu:arg value='-blockdev'/><qemu:arg value='driver=qcow2,file=low,node-name=vdb'/>
 </qemu:commandline></domain>`
	got, err := writableDisks(strings.NewReader(domain))
	disk := func(volume, socket string, isRaw bool) socketDisk {
		return socketDisk{client.ExpectRequest{Volume: volume, Socket: "/run/" + socket + ".sock"}, isRaw}
	}
	want := []socketDisk{disk("root", "a", true), disk("data", "a", true), disk("image", "a", false), disk("luks", "a", false),
		disk("log", "b", true), disk("layered", "b", false)}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, text := range []string{"", "<disk/>", "<domain>"} {
		if _, err := writableDisks(strings.NewReader(text)); err == nil {
			t.Errorf("%q passes for a VM", text)
		}
	}
}
