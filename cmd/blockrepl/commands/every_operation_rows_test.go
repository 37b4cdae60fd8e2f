package commands

import "github.com/blockrepl/blockrepl/blockrepl/client"

// operationGroup is a list of rows that are performed in one cluster, in their order.
type operationGroup struct {
	name  string
	scene scene
	rows  []operationRow
}

// operationRow is one use of an operation, written for each way that offers it. observer.expand replaces its variables.
type operationRow struct {
	line    string // for the terminal
	request string // every row has one
	form    string // for the page

	before   func(operator) // prepares the cluster
	refusal  client.Cause   // "" if the operation succeeds
	slow     bool           // the servers keep working after they have answered
	anywhere bool           // the servers choose members or masters by chance
	unseen   bool           // a success may change none of the observer's facts
}

var operationGroups = []operationGroup{
	{"snapshots", sceneCalled("healthy"), []operationRow{{
		line:    "snapshot create far@two --expire 1d",
		request: `PUT /v1/volumes/far/snapshots/two {"keep_seconds":86400}`,
		form:    "do=snapshot&volume=far&name=two&expire=1d",
	}, {
		line:    "snapshot create db@kept",
		request: `PUT /v1/volumes/db/snapshots/kept {}`,
		form:    "do=snapshot&volume=db&name=kept",
		refusal: client.CauseExists,
	}, {
		line:    "snapshot hold far@one",
		request: `PATCH /v1/volumes/far/snapshots/one {"held":true}`,
		form:    "do=hold&volume=far&snapshot=one",
	}, {
		line:    "snapshot remove far@one",
		request: `DELETE /v1/volumes/far/snapshots/one`,
		form:    "do=remove-snapshot&volume=far&snapshot=one",
		refusal: client.CauseHeld,
	}, {
		line:    "snapshot release far@one",
		request: `PATCH /v1/volumes/far/snapshots/one {"held":false}`,
		form:    "do=release&volume=far&snapshot=one",
	}, {
		line:    "snapshot remove far@one",
		request: `DELETE /v1/volumes/far/snapshots/one`,
		form:    "do=remove-snapshot&volume=far&snapshot=one",
	}, {
		line:    "snapshot hold db@none",
		request: `PATCH /v1/volumes/db/snapshots/none {"held":true}`,
		form:    "do=hold&volume=db&snapshot=none",
		refusal: client.CauseNotFound,
	}, {
		line:    "snapshot create db@both own@both",
		request: `POST /v1/bookmarks {"volumes":["db","own"],"name":"both"}`,
	}, {
		line:    "snapshot remove db@both own@both",
		request: `POST /v1/bookmarks {"volumes":["db","own"],"name":"both","remove":true}`,
	}, {
		line:    "snapshot rollback db@one --yes",
		request: `POST /v1/volumes/db/rollbacks {"to":"one"}`,
		form:    "do=rollback&volume=db&at=one",
		before:  func(o operator) { (&stage{operator: o}).write(1, "db") },
	}, {
		line:    "snapshot rollback db@none --yes",
		request: `POST /v1/volumes/db/rollbacks {"to":"none"}`,
		form:    "do=rollback&volume=db&at=none",
		refusal: client.CauseInvalid,
	}, {
		line:    "volume clone db@one twin --servers a,b",
		request: `POST /v1/volumes/db/clones {"at":"one","to":"twin","servers":["a","b"]}`,
		form:    "do=clone&volume=db&at=one&name=twin&servers=a,b",
	}, {
		line:    "volume clone db@one own",
		request: `POST /v1/volumes/db/clones {"at":"one","to":"own"}`,
		form:    "do=clone&volume=db&at=one&name=own",
		refusal: client.CauseExists,
	}, {
		line:    "volume clone db@one named --servers a,b --server b",
		request: `POST /v1/servers/b/volumes/db/clones?wait {"at":"one","to":"named","servers":["a","b"]}`,
	}}},

	{"volumes", sceneCalled("healthy"), []operationRow{{
		line:    "volume create new 1MiB --servers a,d",
		request: `PUT /v1/volumes/new {"size_bytes":1048576,"servers":["a","d"]}`,
		form:    "do=create&name=new&size=1MiB&servers=a,d",
	}, {
		line:    "volume create db 2MiB",
		request: `PUT /v1/volumes/db {"size_bytes":2097152}`,
		form:    "do=create&name=db&size=2MiB",
		refusal: client.CauseExists,
	}, {
		line:    "volume init new --from $TMP/disk.raw",
		request: `POST /v1/volumes/new/init {"content":"copy","from":"$TMP/disk.raw"}`,
	}, {
		line:    "volume resize far 2MiB",
		request: `PATCH /v1/volumes/far {"size_bytes":2097152}`,
		form:    "do=grow&volume=far&size=2MiB",
	}, {
		line:    "volume resize far 1MiB",
		request: `PATCH /v1/volumes/far {"size_bytes":1048576}`,
		form:    "do=grow&volume=far&size=1MiB",
		refusal: client.CauseCannotShrink,
	}, {
		line:    "volume set far label=x",
		request: `PATCH /v1/volumes/far {"label":"x"}`,
		form:    "do=set&volume=far&label=x",
	}, {
		line:    "volume set db iops=2000",
		request: `PATCH /v1/volumes/db {"iops":2000}`,
		form:    "do=limit&volume=db&iops=2000",
	}, {
		line:    "volume rename own mine",
		request: `PATCH /v1/volumes/own {"name":"mine"}`,
	}, {
		line:    "volume rename db far",
		request: `PATCH /v1/volumes/db {"name":"far"}`,
		refusal: client.CauseExists,
	}, {
		line:    "volume remove far --yes",
		request: `DELETE /v1/volumes/far`,
		form:    "do=remove&volume=far",
	}, {
		line:     "volume undelete old",
		request:  `POST /v1/volumes/old/restore {}`,
		form:     "do=undelete&removed=old",
		anywhere: true,
	}, {
		line:    "volume undelete none",
		request: `POST /v1/volumes/none/restore {}`,
		form:    "do=undelete&removed=none",
		refusal: client.CauseNotFound,
	}, {
		line:    "volume remove db --yes",
		request: `DELETE /v1/volumes/db`,
		form:    "do=remove&volume=db",
		before:  func(o operator) { o.ConnectTo(0, "db").Write(0, []byte("in use")) },
		refusal: client.CauseInUse,
	}, {
		request: `POST /v1/volumes/db/fence {"client":"client","token":7}`,
	}, {
		line:    "volume release db",
		request: `POST /v1/volumes/db/release {}`,
		unseen:  true,
	}, {
		line:    "volume admit db client",
		request: `POST /v1/volumes/db/admit {"client":"client"}`,
		form:    "do=admit&volume=db&client=client",
		unseen:  true,
	}, {
		line:    "volume set pair snapshots=daily:7",
		request: `PATCH /v1/volumes/pair {"bookmarks":"daily:7"}`,
		form:    "do=schedule&volume=pair&snapshots=daily:7",
	}}},

	{"copies", sceneCalled("healthy"), []operationRow{{
		line:    "volume scrub far",
		request: `POST /v1/volumes/far/verify {}`,
		unseen:  true,
	}, {
		line:    "volume member add db d",
		request: `POST /v1/volumes/db/member {"server":"d","role":"copy"}`,
		slow:    true,
	}, {
		line:    "volume member remove db d",
		request: `POST /v1/volumes/db/member {"server":"d"}`,
	}, {
		line:    "volume member remove pair a",
		request: `POST /v1/volumes/pair/member {"server":"a"}`,
		refusal: client.CauseNeedsOverride,
	}, {
		line:    "volume promote db --server c",
		request: `POST /v1/volumes/db/promotions?server=c {}`,
		form:    "do=promote&volume=db&server=c",
	}, {
		line:    "server balance",
		request: `POST /v1/balance {}`,
	}, {
		line:    "server balance --move-copies --no-wait",
		request: `POST /v1/level {}`,
		slow:    true, anywhere: true, unseen: true,
	}, {
		// The terminal's bench is a series of such loads, on a volume with a random name.
		request: `POST /v1/volumes/` + client.ScratchPrefix + `x/bench {"block_bytes":4096,"depth":1,"span_bytes":4096,"seconds":1,"requests":4}`,
		before:  createScratchVolume,
		unseen:  true,
	}}},

	{"servers", sceneCalled("healthy"), []operationRow{{
		line:    "server cordon c",
		request: `POST /v1/cordon {"servers":["c"]}`,
		form:    "do=cordon&server=c",
	}, {
		line:    "server cordon x",
		request: `POST /v1/cordon {"servers":["x"]}`,
		refusal: client.CauseNotFound,
	}, {
		line:    "server cordon b --maintenance 1h",
		request: `POST /v1/cordon {"servers":["b"],"maintenance_seconds":3600}`,
		form:    "do=cordon&server=b&maintenance=1h",
		refusal: client.CauseNeedsOverride,
	}, {
		line:    "server uncordon c",
		request: `POST /v1/cordon {"servers":["c"],"undo":true,"undrain":true}`,
		form:    "do=uncordon&server=c",
	}, {
		line:    "server drain d --no-wait",
		request: `POST /v1/drain {"server":"d"}`,
		form:    "do=drain&server=d",
		slow:    true,
	}, {
		line:    "server undrain d",
		request: `POST /v1/drain {"server":"d","undo":true}`,
		form:    "do=undrain&server=d",
	}, {
		line:    "server drain d --no-wait",
		request: `POST /v1/drain {"server":"d"}`,
		form:    "do=drain&server=d",
	}, {
		// It ends the drain too.
		line:    "server uncordon d",
		request: `POST /v1/cordon {"servers":["d"],"undo":true,"undrain":true}`,
		form:    "do=uncordon&server=d",
	}, {
		line:    "server retire c",
		request: `POST /v1/retire {"server":"c"}`,
		refusal: client.CauseInUse,
	}, {
		line:    "server heal c",
		request: `POST /v1/heals {"servers":["c"]}`,
		refusal: client.CauseState,
	}, {
		line:    "server drain c --no-wait",
		request: `POST /v1/drain {"server":"c"}`,
		form:    "do=drain&server=c",
		before:  func(o operator) { o.Kill(2) },
		refusal: client.CauseUnavailable,
	}, {
		line:    "server heal c --all-volumes --no-wait",
		request: `POST /v1/heals {"servers":["c"],"all_volumes":true}`,
		slow:    true,
	}, {
		line:    "server retire c",
		request: `POST /v1/retire {"server":"c"}`,
	}, {
		line:    "cert revoke db1 --role client",
		request: `POST /v1/revocations {"name":"db1","role":"client"}`,
	}, {
		line:    "cert revoke a --role server",
		request: `POST /v1/revocations {"name":"a","role":"server"}`,
		refusal: client.CauseState,
	}}},

	{"minority", sceneCalled("the majority is lost"), []operationRow{{
		line:    "volume promote pair",
		request: `POST /v1/volumes/pair/promotions {}`,
		form:    "do=promote&volume=pair&server=a",
		refusal: client.CauseNeedsOverride,
	}, {
		line:    "volume promote pair --server a --old-master-dead",
		request: `POST /v1/volumes/pair/promotions?server=a {"old_master_dead":true}`,
		form:    "do=promote&volume=pair&server=a&old-master-dead=on",
	}, {
		line:    "volume member exclude db b",
		request: `POST /v1/volumes/db/forget {"server":"b"}`,
		refusal: client.CauseNeedsOverride,
	}, {
		line:    "volume member exclude db b --no-majority",
		request: `POST /v1/volumes/db/forget {"server":"b","no_majority":true}`,
	}}},

	{"split brain", scene{"split brain with a client", 4, (*stage).splitWithClient}, []operationRow{{
		line:    "volume resolve db --winner b",
		request: `POST /v1/volumes/db/resolve {"keep":"b"}`,
		refusal: client.CauseInUse,
	}, {
		line:    "volume resolve db --winner b --disconnect",
		request: `POST /v1/volumes/db/resolve {"keep":"b","disconnect":true}`,
		slow:    true, anywhere: true,
	}, {
		line:    "journal drop db $QUARANTINE",
		request: `POST /v1/volumes/db/drop {"quarantine":"$QUARANTINE"}`,
	}}},

	{"disks", scene{"a server is reinstalled", 4, (*stage).reinstallWithDisks}, []operationRow{{
		line:    "disk drain b/d0 --no-wait",
		request: `POST /v1/drain-disk {"server":"b","disk":"d0"}`,
		form:    "do=drain-disk&server=b&disk=d0",
	}, {
		line:    "disk undrain b/d0",
		request: `POST /v1/drain-disk {"server":"b","disk":"d0","undo":true}`,
		form:    "do=undrain-disk&server=b&disk=d0",
	}, {
		line:    "disk drain b/none --no-wait",
		request: `POST /v1/drain-disk {"server":"b","disk":"none"}`,
		form:    "do=drain-disk&server=b&disk=none",
		refusal: client.CauseNotFound,
	}, {
		line:    "volume recover lost",
		request: `POST /v1/recover {"volume":"lost"}`,
		slow:    true,
	}, {
		line:    "disk discard $IMAGE_junk --accept-loss",
		request: `POST /v1/discard-image {"path":"$IMAGE_junk","accept_loss":true}`,
		slow:    true,
	}}},

	{"backups", sceneCalled("healthy"), []operationRow{{
		line:    "backup drill db",
		request: `POST /v1/volumes/db/drills {}`,
		unseen:  true,
	}, {
		line:    "backup restore back --source db --servers a",
		request: `POST /v1/volumes/back/restore-backup {"source":"db","options":{"servers":"a"}}`,
	}, {
		line:    "backup restore whole --source db --with-snapshots --servers a",
		request: `POST /v1/archive/restores {"volume":"whole","source":"db","with_snapshots":true,"options":{"servers":"a"}}`,
		slow:    true,
	}, {
		// The page restores even one state as a job, and the terminal has no line for that.
		request: `POST /v1/archive/restores {"volume":"again","source_uuid":"$UUID_db","options":{"servers":"a"}}`,
		form:    "do=restore&source=$UUID_db&name=again&servers=a",
		slow:    true,
	}, {
		request: `POST /v1/volumes/empty/from-archive {"volume":"db"}`,
		before:  func(o operator) { o.do("volume create empty 1MiB --servers a", 0, "") },
	}, {
		line:    "backup restore --cancel",
		request: `POST /v1/archive/restores/cancel {}`,
		unseen:  true,
	}, {
		line:    "backup restore --cancel none",
		request: `POST /v1/archive/restores/cancel {"jobs":["none"]}`,
		refusal: client.CauseNotFound,
	}, {
		line:    "backup remove old --yes --accept-loss",
		request: `POST /v1/archive/remove {"volume":"$BACKUP_old","accept_loss":true}`,
	}}},

	{"standbys", sceneCalled("second site"), []operationRow{{
		line:     "backup activate db",
		request:  `POST /v1/archive/activations {"volumes":["db"]}`,
		form:     "do=activate&volume=db",
		anywhere: true,
	}, {
		line:    "backup follow $ARCHIVE far pair",
		request: `POST /v1/archive/follows {"url":"$ARCHIVE","patterns":["far","pair"]}`,
		slow:    true, anywhere: true,
	}, {
		line:     "backup activate --all",
		request:  `POST /v1/archive/activations {"all":true}`,
		form:     "do=activate-all",
		anywhere: true,
	}}},

	{"settings", sceneCalled("healthy"), []operationRow{{
		line:    "share create db --iscsi --address 10.0.0.201/24 --initiator iqn.2026-01.com.example:a",
		request: `PUT /v1/volumes/db/share?exists_ok=true {"kind":"iscsi","address":"10.0.0.201/24","initiators":["iqn.2026-01.com.example:a"]}`,
	}, {
		line:    "share set db --initiator iqn.2026-01.com.example:b",
		request: `PATCH /v1/volumes/db/share {"initiators":["iqn.2026-01.com.example:b"]}`,
	}, {
		line:    "share move db b",
		request: `POST /v1/volumes/db/share/move {"to":"b"}`,
	}, {
		line:    "share stop db",
		request: `POST /v1/volumes/db/share/stop {}`,
	}, {
		line:    "share start db",
		request: `POST /v1/volumes/db/share/start {}`,
	}, {
		line:    "volume remove db --yes",
		request: `DELETE /v1/volumes/db`,
		refusal: client.CauseInUse,
	}, {
		line:    "share remove db",
		request: `DELETE /v1/volumes/db/share`,
	}, {
		line:    "share remove db",
		request: `DELETE /v1/volumes/db/share`,
		refusal: client.CauseNotFound,
	}, {
		request: `POST /v1/volumes/claim/share/nodes {"add":"n0"}`,
		before:  func(o operator) { o.do("volume create claim 512MiB --servers a,b,c", 0, "") },
	}, {
		request: `POST /v1/volumes/claim/share/nodes {"remove":"n0"}`,
	}, {
		line:    "project create shop --volumes db --quota 1MiB",
		request: `PUT /v1/projects/shop {"patterns":["db"],"quota":{"size_bytes":1048576}}`,
	}, {
		line:    "project create shop --volumes far",
		request: `PUT /v1/projects/shop {"patterns":["far"]}`,
		refusal: client.CauseExists,
	}, {
		line:    "volume resize db 2MiB",
		request: `PATCH /v1/volumes/db {"size_bytes":2097152}`,
		refusal: client.CauseOverQuota,
	}, {
		line:    "project set shop --max-volumes 3",
		request: `PATCH /v1/projects/shop {"quota":{"volumes":3}}`,
	}, {
		line:    "project set none --max-volumes 3",
		request: `PATCH /v1/projects/none {"quota":{"volumes":3}}`,
		refusal: client.CauseNotFound,
	}, {
		line:    "project remove shop --keep-volumes",
		request: `DELETE /v1/projects/shop?keep_volumes`,
	}, {
		line:    "backup archive set file:///memory --yes",
		request: `PUT /v1/archive/setting?accept_consequences {"values":{"url":"file:///memory"}}`,
	}, {
		line:    "backup archive set keep_bases=3 --yes",
		request: `PATCH /v1/archive/setting?accept_consequences {"values":{"keep_bases":"3"}}`,
	}, {
		line:    "backup archive clear --yes",
		request: `DELETE /v1/archive/setting?accept_consequences`,
	}}},
}
