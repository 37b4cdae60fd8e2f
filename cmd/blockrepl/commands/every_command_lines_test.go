package commands

import "strings"

// addLines inserts lines into clusterLines, after the line that leaves the state which they need. A command's own test
// file calls it from init.
func addLines(after string, lines ...string) {
	after = "\n" + after + "\n"
	if !strings.Contains(clusterLines, after) {
		panic("clusterLines lacks the line" + after)
	}
	clusterLines = strings.Replace(clusterLines, after, after+strings.Join(lines, "\n")+"\n", 1)
}

// clusterLines are typed in each scene, in this order, so a line meets what the earlier ones have left. A line needs
// no expected result, because the rules of every_command_test.go hold for any. $TMP is an empty directory, and
// $ARCHIVE the address of the cluster's archive. A history comes last, because it adds records by itself.
var clusterLines = `
status
status db
status far
status none
status --state none
events
events db --since x
audit db
audit --after x
jobs
jobs a b
volume list
volume list --on x
volume show db
volume show far
volume show none
volume member list db
volume member list none
snapshot list
snapshot list far
snapshot list none
snapshot diff db@one db@kept
snapshot diff db@one
snapshot diff db@none
backup status
backup status db
backup list
backup list none
backup verify db
backup verify none
backup wait db
backup wait none
backup wait --all
server list
server list x
disk list
disk list --copies x
cert list --revoked
cert list x
journal list
journal list $TMP/none
journal show db
journal show none
journal verify db
journal verify $TMP/none db
journal dump db --output $TMP/records
journal dump none --output $TMP/none
journal drop db none
report --output $TMP/report.tar.gz
report x

volume create new 1MiB
volume create two 1MiB --servers a,d --snapshots daily:7
volume create db 1MiB
volume create odd 1MiB --servers a,x
volume create odd 1MiB --copies 7
volume create duo 1MiB --servers a,b --on-degraded majority
volume create alone 1MiB --servers a --no-majority
volume set db iops=2k
volume set far label=x
volume set pair on_degraded=majority
volume set db iops=1
volume set none iops=2k
volume resize db 2MiB
volume resize far 2MiB
volume resize pair 2MiB --no-majority
volume resize own 512KiB
volume resize own 1000001
volume clone db@one twin
volume clone far@one db
volume clone db@none odd
volume init new --from $TMP/disk.raw
volume init db --zero
volume scrub db
volume scrub far --repair --winner a
volume scrub --all

snapshot create db@two
snapshot create far@two --expire 1d
snapshot create pair@two
snapshot create db@both own@both
snapshot create db@one
snapshot create db@kept
snapshot create db@odd none@odd
snapshot hold db@one
snapshot hold db@none
snapshot release db@one
snapshot release far@none
snapshot rollback db@one --yes
snapshot rollback far@one --yes
snapshot rollback db@none --yes
snapshot remove db@both own@both
snapshot remove far@two
snapshot remove db@kept
snapshot remove db@none

backup archive show
backup archive show x
backup archive set keep=1
backup archive set file:///memory
backup archive clear x
backup archive clear --yes
backup drill db
backup drill none
backup restore back --source db
backup restore db
backup restore odd --source none
backup restore --all
backup restore --cancel
backup remove db --yes
backup remove none --yes
backup activate db
backup activate none
backup activate --all
backup follow $ARCHIVE pair
backup follow --stop
backup follow file://$TMP/none

volume rename own mine
volume rename db far
volume rename none odd
volume undelete old
volume undelete none
volume remove old --yes
volume remove none --yes
volume remove db --copy a
backup remove old --yes
backup remove old --yes --accept-loss
volume recover db
volume recover --all
volume admit db vm1
volume admit none vm1
volume release db
volume release none
volume resolve db --winner x
volume resolve db --winner b
volume resolve db --winner b --accept-loss
journal drop db $QUARANTINE
volume promote db --server c
volume promote far
volume promote pair
volume promote pair --old-master-dead
volume member add db d
volume member add db x
volume member add pair c --witness
volume member add mine b --witness
volume member exclude db d
volume member exclude db d --undo
volume member exclude db x
volume member exclude far c --no-majority
volume member exclude far c --undo
volume member remove db d
volume member remove db x
volume remove db --copy d
volume member remove pair c
volume member remove pair b
volume member remove pair b --yes

volume create lun 1MiB
share create lun --iscsi --address 10.0.0.201/24 --initiator iqn.2026-01.com.example:a
share create db --nfs --address 10.0.0.201/24 --allow 10.0.0.0/24
share set lun --initiator iqn.2026-01.com.example:b
share set lun --allow 10.0.0.0/24
share list
share list x
share show lun
share show none
share move lun b
share move lun none
share stop lun
share stop none
share start lun
share start none
share remove lun
share remove none

project create shop --volumes shop-*,db --quota 2MiB --max-snapshots 9
project create mall --volumes sh*
project set shop --max-volumes 1
project set none --quota 1GiB
volume create shop-a 2MiB
project list
project list x
project show shop
project show none
project remove shop
project remove shop --keep-volumes

cert revoke db1 --role client
cert revoke none
cert renew --dir $TMP/none
server invite f 127.0.0.1 --dir $TMP/none
server cordon c
server cordon x
server uncordon c
server uncordon x
server cordon d --maintenance 1h
server uncordon --all
server balance
server balance x
disk drain a/none
disk undrain a/none
disk discard $TMP/none
server heal b --all-volumes
server heal x
server drain d
server drain x
server undrain d
server undrain x
server retire d
server retire b --no-majority
server retire x

bench --size 1MiB --requests 4
bench --size 1

volume set far history=1h
`

// localLines need no cluster. Those that would use the host's devices, services or network get refused inputs only.
const localLines = `
version
version x
completion bash
completion x
man $TMP/man
man
check --offline ../../../deploy/examples/single.toml
check $TMP/none
cert create --dir $TMP/pki --cluster lab --for-client db1
cert create --dir $TMP/pki --cluster other --for-client db2
cert create --dir $TMP/pki --for-client db3 --valid x
cert list --dir $TMP/pki
backup prune --archive file://$TMP --keep 30d
backup prune --archive file://$TMP
journal move $TMP/none $TMP/there
journal remove $TMP/none db
dev --size x
serve --config $TMP/none
setup --size x --dir $TMP/etc
join
disk add $TMP/none --config $TMP/none
disk replace $TMP/none --config $TMP/none
attach $TMP/none
detach
docker serve x
share serve x
docker release
web x
`

// neverAccepted names the commands that no scene can accept, each with what it lacks. Their own tests have that.
var neverAccepted = map[string]string{
	"dev": "processes", "serve": "processes", "setup": "a host", "join": "a host",
	"attach": "a kernel device", "detach": "a kernel device", "docker serve": "Docker", "docker release": "Docker",
	"volume import": "a daemon", "server invite": "a daemon with TLS", "cert renew": "a daemon with TLS",
	"journal move": "a data directory on disk", "journal remove": "a data directory on disk",
	"disk drain": "disks", "disk undrain": "disks", "disk discard": "disks", "disk add": "a host", "disk replace": "a host",
	"web": "a browser", "share serve": "a kernel device", "volume expect": "a daemon",
}
