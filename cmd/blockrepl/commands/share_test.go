package commands

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
)

const (
	asNFS      = " --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24"
	asISCSI    = " --iscsi --address 10.0.0.201/24 --initiator iqn.2026-01.com.example:a"
	chapSecret = "very-secret-&!#"
)

func secretFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func (o operator) fetched(server int, path string) string {
	body, err := o.Operator(server).Get(o.T.Context(), path)
	if err != nil {
		o.T.Fatal(err)
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	o.Must(nil, err)
	return string(text)
}

func TestShareIsSeenEverywhereAndItsSecretNowhere(t *testing.T) {
	atCluster(t, func(o operator) {
		g := o.FakeGateways()
		o.do("volume create vm1 1MiB --servers b,a,c", 0, "")
		create := "share create vm1" + asISCSI + " --chap-file " + secretFile(t, "esx:"+chapSecret+"\r\n")
		all := o.do(create, 0, "share vm1 is created: iSCSI at 10.0.0.201, served by gateway a")
		wantAll(t, all, "-p 10.0.0.201:3260 --login", "-v SECRET")
		if got := sharemeta.AllServable(o.Servers[2].Directory().Metadata()); len(got) != 1 || got[0].Secret != (client.ShareSecret{User: "esx", Password: chapSecret}) {
			t.Errorf("gateways would get %+v", got)
		}
		all += o.do(create, 0, "exists already")
		all += o.do("share create vm1"+asISCSI, term.ExitRefused, "has another share already")
		all += o.do("share set vm1 --chap-file "+secretFile(t, "esx "+chapSecret+"-and-longer"), 0, "Windows cannot log in")
		all += o.do("share set vm1 --initiator "+chapSecret[:4], term.ExitUsage, "want a name")
		time.Sleep(2 * time.Second) // virtual time, in which the master sees the share served
		all += o.do("share move vm1", 0, "has moved to gateway b")
		all += o.do("share move vm1 b", 0, "serves share vm1 already")
		time.Sleep(2 * time.Second)
		all += o.do("status", 0, "vm1    served  iSCSI  10.0.0.201  b")
		all += o.do("volume list", 0, "iSCSI share")
		all += o.do("volume show vm1", 0, "iSCSI at 10.0.0.201, served by gateway b")
		all += o.do("share show vm1", 0, "iqn.2026-01.com.example:a; with a secret")

		g.Lag("gateway b cannot apply the last change")
		o.do("status", 0, "hint for vm1: gateway b cannot apply the last change")
		g.Lag("")

		g.Fail("the module target_core_iblock is missing")
		time.Sleep(15 * time.Second)
		all += o.do("status", term.ExitUnhealthy, "! vm1: the module target_core_iblock is missing")
		o.do("status vol0", 0, "")
		pages := o.fetched(0, "/") + o.fetched(0, "/?volume=vm1")
		wantAll(t, pages, "needs you", "share not served", `<td data-of="Address">10.0.0.201</td>`, "cannot serve: the module", "--login</code>")
		o.do("status --name vol0", 0, "")
		events := o.do("events --json", 0, "")
		wantAll(t, events, "share-created", "share-changed", "share-served", "share-moved", "share-unserved")
		audit := o.do("audit --json", 0, `"share create"`)
		wantAll(t, audit, `"10.0.0.201/24"`, "(withheld)")
		metrics := o.fetched(1, "/metrics?brief")
		wantAll(t, metrics, `protocol="iscsi",volume="vm1"} 0`)
		all += pages + events + audit + metrics + o.do("share list --json", 0, `"authenticated": true`) + o.do("backup list --json", 0, `"serial"`) + o.fetched(0, "/v1/status?cluster")
		if strings.Contains(all, chapSecret[:11]) {
			t.Errorf("the secret is shown:\n%s", all)
		}
	})
}

func TestSpaceOfAShareIsShownOnceItsGatewayReportsIt(t *testing.T) {
	atCluster(t, func(o operator) {
		g := o.FakeGateways()
		o.do("volume create files 16MiB --servers b,a,c", 0, "")
		o.do("share create files"+asNFS, 0, "")
		// The gateway has reported no space yet, and zeroes would look like a full share.
		seen := o.do("share show files", 0, "served") + o.fetched(1, "/metrics")
		wantAll(t, seen, "blockrepl_share_served{")
		if lines := regexp.MustCompile(`(?m)^(used |blockrepl_share_(used|free)_).*`).FindAllString(seen, -1); lines != nil {
			t.Errorf("got %q, although the gateway has reported no space", lines)
		}

		g.ReportSpace(client.ShareSpace{UsedBytes: 100 << 10, FreeBytes: 300 << 10, UsedInodes: 30, FreeInodes: 20})
		seen = o.do("share show files", 0, "") + o.fetched(1, "/metrics")
		for _, line := range []string{
			`used +100 KiB of 400 KiB \(25%\), 30 of 50 inodes \(60%\)`,
			`blockrepl_share_used_bytes{.*volume="files"} 102400`,
			`blockrepl_share_free_bytes{.*volume="files"} 307200`,
			`blockrepl_share_used_inodes{.*volume="files"} 30`,
			`blockrepl_share_free_inodes{.*volume="files"} 20`,
		} {
			if !regexp.MustCompile("(?m)^" + line + "$").MatchString(seen) {
				t.Fatalf("no line matches %s:\n%s", line, seen)
			}
		}
	})
}

func TestRefusedShareLeavesNothingBehind(t *testing.T) {
	atCluster(t, func(o operator) {
		g := o.FakeGateways()
		for _, line := range []string{"files 16MiB", "data 16MiB", "small 1MiB", "both 16MiB --shared"} {
			o.do("volume create "+line, 0, "")
		}
		refused := func(line string, status int, text string) {
			t.Helper()
			o.do("share create "+line, status, text)
			o.do("share list", 0, "no shares")
		}
		o.put("data", 4<<20, "no file system")
		refused("data"+asNFS, term.ExitRefused, "holds data, but does not begin with an ext4 or XFS file system")
		refused("small"+asNFS, term.ExitRefused, "too small")
		refused("both"+asNFS, term.ExitRefused, "has the option shared")
		_, err := o.Operator(0).Create(o.T.Context(), "copy"+client.PartialSuffix, client.CreateRequest{SizeBytes: 16 << 20})
		o.Must(nil, err)
		refused("copy"+client.PartialSuffix+asNFS, term.ExitRefused, "is an unfinished clone, import or restore")
		refused("none"+asNFS, term.ExitError, "no volume")
		refused("files --nfs --address 10.0.0.200/24", term.ExitUsage, "nobody may use the share")
		refused("files --nfs --address 10.0.0.200 --allow 10.0.0.1", term.ExitUsage, "prefix length")
		refused("files --iscsi"+asNFS, term.ExitUsage, "exactly one of")
		refused("files"+asISCSI+" --chap-file "+secretFile(t, "\n"), term.ExitUsage, "the file is empty")
		refused("files"+asISCSI+" --chap-file "+secretFile(t, chapSecret), term.ExitUsage, "USER SECRET")

		writer := o.ConnectTo(1, "small")
		refused("small"+asISCSI, term.ExitRefused, "clients are attached to volume small: client")
		writer.Leave()
		writer.Close()

		g.Absent = true
		refused("files"+asNFS, term.ExitRefused, "no gateway runs")
		g.Absent = false
		g.Refusal = "the address is on no network of this host"
		refused("files"+asNFS, term.ExitRefused, "on a, b, the address is on no network")
		g.Refusal = ""
		g.Fail("mkfs.ext4 has failed")
		refused("files"+asNFS, term.ExitRefused, "the share was not created, because no gateway served it: on a, b, mkfs.ext4 has failed")
		g.Fail("")

		o.put("data", 1080, "\x53\xef")
		o.do("share create data"+asNFS, 0, "mount -t nfs -o vers=4.2,hard 10.0.0.200:/ /mnt")
		o.do("share create files --nfs --address 10.0.0.200/16 --allow 10.0.0.9", term.ExitRefused, "address 10.0.0.200 is in use by share data")
	})
}

func TestCommandsOnAVolumeWithAShare(t *testing.T) {
	atCluster(t, func(o operator) {
		g := o.FakeGateways()
		o.do("volume create vm1 1MiB", 0, "")
		o.put("vm1", 0, "Monday")
		o.do("snapshot create vm1@monday", 0, "")
		o.do("share create vm1"+asISCSI, 0, "the share has no secret")
		for _, line := range []string{"volume remove vm1 --yes --disconnect", "snapshot rollback vm1@monday --yes --disconnect"} {
			o.do(line, term.ExitRefused, "blockrepl share remove vm1")
		}
		_, initErr := o.Operator(0).Init(o.T.Context(), "vm1", client.InitRequest{Content: client.InitZero})
		_, restoreErr := o.Operator(0).FromArchive(o.T.Context(), "vm1", client.FromArchiveRequest{Volume: "vol0"})
		for _, err := range []error{initErr, restoreErr} {
			if !client.IsRefusal(err) || !strings.Contains(err.Error(), "blockrepl share remove vm1") {
				t.Errorf("got %v, want a refusal that names the share", err)
			}
		}
		o.do("volume resize vm1 2MiB", 0, "")
		o.do("volume clone vm1@monday copy", 0, "")
		o.do("share show copy", term.ExitError, "volume copy has no share")
		o.do("volume rename vm1 vm2", 0, "")
		before := o.do("share show vm2", 0, "blockrepl:vm1.")

		g.Clients = []netip.Addr{netip.MustParseAddr("10.0.0.17")}
		o.do("share remove vm2", term.ExitRefused, "clients are connected to share vm2: 10.0.0.17")
		again := createLineIn(o.T, o.do("share remove vm2 --disconnect", 0, ""))
		g.Clients = nil
		o.do("volume remove vm2 --yes", 0, "")
		o.do("volume undelete vm2", 0, "")
		o.do("share list", 0, "no shares")
		o.do(again, term.ExitRefused, "--clients-stopped")
		o.do(again+" --clients-stopped", 0, "")
		if after := o.do("share show vm2", 0, ""); after != before {
			t.Errorf("the share was:\n%s\nand is:\n%s", before, after)
		}
		o.do(strings.NewReplacer("vm2", "copy", ".201", ".202").Replace(again), term.ExitRefused, "is in use by share vm2")
	})
}

func TestMaintenanceOfTheLastGatewayIsRefused(t *testing.T) {
	atCluster(t, func(o operator) {
		o.FakeGateways()
		o.do("volume create vm1 1MiB --servers c", 0, "")
		o.do("volume remove vol0 --yes", 0, "")
		o.do("share create vm1"+asISCSI, 0, "served by gateway a")
		o.do("server cordon a --maintenance 4h --dry-run", 0, "the shares of vm1 would move")
		o.do("server cordon b --maintenance 4h", 0, "b is in maintenance")
		wantAll(t, o.do("server cordon a --maintenance 4h", term.ExitRefused, "no gateway would be left that can serve its share"), "blockrepl server uncordon b")
		o.do("server cordon a --maintenance 4h --accept-outage", 0, "vm1 cannot serve")
	})
}

// createLineIn returns the `share create` that a command has advised.
func createLineIn(t *testing.T, out string) string {
	t.Helper()
	line := regexp.MustCompile(`share create .*`).FindString(out)
	if line == "" {
		t.Fatalf("no advice to create a share in:\n%s", out)
	}
	return line
}

func TestShareOfALostClusterIsDormantAndKeepsItsIdentity(t *testing.T) {
	atCluster(t, func(o operator) {
		o.FakeGateways()
		chap := secretFile(t, "esx "+chapSecret)
		o.do("volume create vm1 1MiB", 0, "")
		o.put("vm1", 0, "Monday")
		o.do("share create vm1"+asISCSI+" --block-size 4096 --chap-file "+chap, 0, "")
		want, err := o.Operator(0).Share(o.T.Context(), "vm1")
		o.Must(nil, err)

		recreate := func(site operator, advice string) {
			t.Helper()
			site.do("status vm1", 0, "the volume has a dormant share")
			site.do("volume show vm1", 0, "--serial "+want.Serial)
			if served := sharemeta.AllServable(site.Servers[0].Directory().Metadata()); len(served) > 0 {
				t.Errorf("gateways would serve %+v", served)
			}
			create := strings.Replace(createLineIn(o.T, advice), "FILE", chap, 1)
			g := site.FakeGateways()
			site.do(create+" --dry-run", term.ExitRefused, "--clients-stopped")
			create += " --clients-stopped"
			g.Fail("the module target_core_iblock is missing")
			site.do(create, term.ExitRefused, "the share was not created")
			site.do("share list", 0, "--serial "+want.Serial)
			g.Fail("")
			site.do(create, 0, "is created")
			got, err := site.Operator(0).Shares(o.T.Context())
			if err != nil || len(got.Dormant) > 0 || got.Shares[0].Serial != want.Serial || got.Shares[0].Target != want.Target || !got.Shares[0].ShareSpec.Equal(&want.ShareSpec) {
				t.Errorf("got %+v, %v; want %+v", got, err, want.Share)
			}
		}
		o.do("backup wait vm1", 0, "")
		o.do("backup drill vm1", 0, "")
		o.settle()
		for e := range o.Servers[0].Directory().Metadata().All() {
			if share := directory.As[sharemeta.Share](e); share != nil && share.Volume.String() != want.VolumeID {
				t.Errorf("the drill has left the entry %+v", share)
			}
		}
		standby, _ := o.secondSite(1, "standby")
		standby.do("backup follow "+o.bucket.At(0).String()+" vm1", 0, "")
		standby.settle()
		standby.do("share create vm1"+asISCSI, term.ExitRefused, "is a standby")

		restored, _ := o.burnDown(2, "second")
		recreate(restored, restored.do("backup restore vm1", 0, "iSCSI at 10.0.0.201"))
		recreate(standby, standby.do("backup activate vm1 --ignore-archive", 0, "iSCSI at 10.0.0.201"))
	})
}

func TestCommandsSayThatAnotherShareBlocksAnNVMeKey(t *testing.T) {
	keyFlag := func(fill byte) string {
		key := bytes.Repeat([]byte{fill}, 32)
		key = binary.LittleEndian.AppendUint32(key, crc32.ChecksumIEEE(key))
		return " --dhchap-file " + secretFile(t, "DHHC-1:00:"+base64.StdEncoding.EncodeToString(key)+":\n")
	}
	oldKey := keyFlag(1)
	newKey := keyFlag(2)
	atCluster(t, func(o operator) {
		o.FakeGateways()
		for _, name := range []string{"one", "two", "six"} {
			o.do("volume create "+name+" 1MiB", 0, "")
		}
		const host = " --nvme --initiator nqn.2026-01.com.example:a"
		o.do("share create one --address 10.0.0.201/24"+host+oldKey, 0, "")
		o.do("share create two --address 10.0.0.202/24"+host, term.ExitRefused, "or with none: one")
		o.do("share create two --address 10.0.0.202/24"+host+oldKey, 0, "")
		o.do("share create six --address 10.0.0.206/24"+host+"nother", 0, "")

		o.do("share set one"+newKey+" --dry-run", 0, "would not apply yet")
		wantAll(t, o.do("share set one"+newKey, term.ExitError, "may still admit clients with the old key"), "or with none: two;")
		o.do("share set two"+newKey, 0, "is changed")
		o.do("share set one"+newKey, 0, "is unchanged")
	})
}
