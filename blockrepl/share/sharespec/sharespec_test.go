package sharespec

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// wantError fails the test unless err contains want, or is nil and want is "".
func wantError(t *testing.T, input any, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%.200v: got %v, want %q", input, err, want)
	}
}

func TestCheck(t *testing.T) {
	nfs := func(address, allow string) string {
		return fmt.Sprintf(`"kind":"nfs","address":%q,"allow":[%q]`, address, allow)
	}
	at := func(address string) string { return nfs(address, "10.0.0.0/24") }
	blocks := func(kind, initiator string) string {
		return fmt.Sprintf(`"kind":%q,"address":"10.0.0.200/24","initiators":[%q]`, kind, initiator)
	}
	const iqn = "iqn.2026-01.com.example:a"
	var many []string
	for i := range InitiatorsMax + 1 {
		many = append(many, fmt.Sprintf(`"%s%d"`, iqn, i))
	}
	for fields, want := range map[string]string{
		at("10.0.0.200/24"):                         "",
		at("10.0.0.255/23"):                         "",
		nfs("fd00::200/64", "fd00::/64"):            "",
		at("10.0.0.0/24"):                           "network itself",
		at("10.0.0.255/24"):                         "broadcast",
		at("10.0.0.200/32"):                         "prefix length",
		at("10.0.0.200/0"):                          "prefix length",
		at("127.0.0.2/8"):                           "loopback",
		at("224.0.0.5/24"):                          "multicast",
		at("255.255.255.255/8"):                     "no host",
		at("0.0.0.0/8"):                             "no host",
		at("169.254.0.9/16"):                        "link-local",
		at("fe80::9/64"):                            "link-local",
		at("::ffff:10.0.0.200/120"):                 "without ::ffff:",
		at("fd00::200/64"):                          "only one of the two is IPv6",
		nfs("10.0.0.200/24", "10.0.0.5/24"):         "10.0.0.0/24 for the network, or 10.0.0.5 for",
		nfs("10.0.0.200/24", "224.0.0.0/4"):         "no client",
		nfs("10.0.0.200/24", ""):                    "no client",
		at("10.0.0.9/24") + `,"port":2049`:          "not both",
		at("10.0.0.9/24") + `,"block_size":512`:     "not for NFS",
		at("10.0.0.9/24") + `,"file_system":"vfat"`: "ext4 or xfs",
		at("10.0.0.9/24") + `,"initiators":["x"]`:   "--allow",
		`"kind":"nfs","address":"10.0.0.200/24"`:    "nobody may use the share; name its clients, as in --allow 10.0.0.0/24",
		`"kind":"iscsi","address":"10.0.0.200/24"`:  "nobody may use",
		`"kind":"nfs"`:                              "needs a free address",
		`"kind":"smb"`:                              "nfs, iscsi or nvme",
		`"kind":"nfs","port":-1`:                    "",
		`"kind":"nfs","port":22`:                    "1024 to 65535",
		`"kind":"iscsi","port":20500`:               "only an NFS share",

		blocks("iscsi", "iqn.1991-05.com.microsoft:WIN_1.example.com"):                         "",
		blocks("iscsi", "eui.02004567A425678D"):                                                "",
		blocks("iscsi", "eui.0200"):                                                            "want a name",
		blocks("iscsi", iqn+"/../../x"):                                                        "want a name",
		blocks("iscsi", iqn+"\n"):                                                              "want a name",
		blocks("iscsi", iqn+";reboot"):                                                         "want a name",
		blocks("iscsi", "iqn.2026-13.com.example"):                                             "want a name",
		blocks("iscsi", "nqn.2026-01.com.example:a"):                                           "initiatorname.iscsi",
		blocks("iscsi", iqn+strings.Repeat("a", 200)):                                          "at most 223",
		blocks("iscsi", iqn) + `,"block_size":1024`:                                            "512 or 4096",
		blocks("iscsi", iqn) + `,"root_squash":true`:                                           "are for NFS",
		blocks("iscsi", iqn) + `,"allow":["10.0.0.0/8"]`:                                       "--initiator",
		blocks("iscsi", iqn) + `,"initiators":[` + strings.Join(many, ",") + `]`:               "at most 64",
		blocks("nvme", "nqn.2014-08.org.nvmexpress:uuid:f81d4fae-7dec-11d0-a765-00a0c91e6bf6"): "",
		blocks("nvme", discoveryNQN):                                                           "hostnqn",
		blocks("nvme", iqn):                                                                    "hostnqn",
	} {
		var s client.ShareSpec
		if err := json.Unmarshal([]byte("{"+fields+"}"), &s); err != nil {
			t.Fatal(err)
		}
		wantError(t, fields, Check(new(Normalize(s))), want)
	}
}

func keyOf(hash string, size int) string {
	key := []byte(strings.Repeat("k", size))
	return "DHHC-1:" + hash + ":" + base64.StdEncoding.EncodeToString(binary.LittleEndian.AppendUint32(key, crc32.ChecksumIEEE(key))) + ":"
}

func TestCheckSecretNeverQuotesIt(t *testing.T) {
	const good = "twelve-chars"
	for _, tt := range []struct {
		kind   client.ShareKind
		secret [4]string
		want   string
	}{
		{client.ShareNFS, [4]string{}, ""},
		{client.ShareNFS, [4]string{"u", good}, "has no secret"},
		{client.ShareISCSI, [4]string{"u", "redhat123456_&!#", "t", good}, ""},
		{client.ShareISCSI, [4]string{"u", "eleven-char"}, "Windows accepts only 12 to 16"},
		{client.ShareISCSI, [4]string{"u", strings.Repeat("x", 255)}, "12 to 254"},
		{client.ShareISCSI, [4]string{"", good}, "user name"},
		{client.ShareISCSI, [4]string{"u", good + "\n"}, "printable ASCII"},
		{client.ShareISCSI, [4]string{"u", good + "ü"}, "printable ASCII"},
		{client.ShareISCSI, [4]string{"u", "NULL" + good}, "NULL"},
		{client.ShareISCSI, [4]string{"u", good, "t", good}, "must differ"},
		{client.ShareISCSI, [4]string{"u", good, "t"}, "target's CHAP secret"},
		{client.ShareISCSI, [4]string{"", "", "t", good}, "is missing"},
		{client.ShareNVMe, [4]string{"", keyOf("00", 32), "", keyOf("03", 64)}, ""},
		{client.ShareNVMe, [4]string{"", keyOf("02", 32)}, "length or checksum"},
		{client.ShareNVMe, [4]string{"", strings.Replace(keyOf("00", 32), "a2", "a3", 1)}, "length or checksum"},
		{client.ShareNVMe, [4]string{"", "DHHC-1:00::"}, "length or checksum"},
		{client.ShareNVMe, [4]string{"", strings.Replace(keyOf("00", 32), "a2", "a\n2", 1)}, "the form"},
		{client.ShareNVMe, [4]string{"u", keyOf("00", 32)}, "no user names"},
	} {
		err := CheckSecret(tt.kind, client.ShareSecret{User: tt.secret[0], Password: tt.secret[1], TargetUser: tt.secret[2], TargetPassword: tt.secret[3]})
		wantError(t, tt.secret, err, tt.want)
		if err != nil && tt.secret[1] != "" && strings.Contains(err.Error(), tt.secret[1]) {
			t.Errorf("the error quotes the secret: %v", err)
		}
	}
}

func TestTargetOfAnyVolumeIsValid(t *testing.T) {
	serial := strings.Repeat("0f", 16)
	for _, kind := range []client.ShareKind{client.ShareNFS, client.ShareISCSI, client.ShareNVMe} {
		wantError(t, kind, CheckIdentity(kind, serial, Target(kind, "My_Vol."+strings.Repeat("x", 57), serial)), "")
	}
}

func TestShareFromAForeignArchiveIsDroppedIfInvalid(t *testing.T) {
	s := &client.Share{ShareSpec: client.ShareSpec{Kind: client.ShareNFS, Port: 20500}, Serial: strings.Repeat("0f", 16)}
	if FromArchive(s) == nil {
		t.Error("a valid share is dropped")
	}
	s.Serial = "$(reboot)"
	if FromArchive(s) != nil {
		t.Error("a share with a command for its serial is kept")
	}
}

func TestCheckContent(t *testing.T) {
	ext4 := make([]byte, HeadBytes)
	copy(ext4[1080:], "\x53\xef")
	nfs := client.ShareSpec{Kind: client.ShareNFS}
	xfs := client.ShareSpec{Kind: client.ShareNFS, FileSystem: "xfs"}
	for _, tt := range []struct {
		spec    client.ShareSpec
		content Content
		want    string
	}{
		{nfs, Content{SizeBytes: 16 << 20, AllZeroes: true}, ""},
		{nfs, Content{SizeBytes: 1 << 20, FileSystem: FileSystemIn(ext4)}, ""},
		{nfs, Content{SizeBytes: 1 << 30, FileSystem: FileSystemIn([]byte("XFSB"))}, ""},
		{nfs, Content{SizeBytes: 1 << 30, FileSystem: FileSystemIn(ext4[:512])}, "holds data"},
		{xfs, Content{SizeBytes: 1 << 30, FileSystem: "ext4"}, "has the file system ext4"},
		{xfs, Content{SizeBytes: 64 << 20, AllZeroes: true}, "300 MiB"},
		{client.ShareSpec{Kind: client.ShareISCSI}, Content{SizeBytes: 512}, ""},
		{client.ShareSpec{Kind: client.ShareISCSI, BlockSize: 4096}, Content{SizeBytes: 4608}, "no multiple"},
	} {
		wantError(t, tt, CheckContent(&tt.spec, tt.content), tt.want)
	}
}
