// Package archive is the format of backups, and its writer. It stores a volume's records, and periodically its full
// content, in a directory or a bucket outside the cluster (package objstore).
//
// Three packages build on it: inventory finds volumes, restore reads their moments, and retention deletes and locks them.
//
// # Promise
//
// The volume can be restored, byte for byte, to any moment that the archive holds. Data objects are immutable and
// named by their content, so concurrent senders do no harm. A damaged or missing object causes an error, never
// wrong data.
//
// # Objects
//
//	arrivals/DAY                        the list of that day's new volumes      new_volumes.go
//	descriptions/UUID                   name, options, snapshots and terms      description.go
//	successors/UUID.UUID                a family, and an activated standby of it description.go
//	heartbeats/…                        each server's sign of life, and entries heartbeat.go
//	heads/UUID                          the manifest: timelines and epochs      manifest.go, inventory.go
//	receipts/NAME                       at Ceph, dates the locked object NAME   objstore/s3_receipts.go
//	settings/CLUSTER-KIND-WRITER-…      a fragment: settings, or audit entries  settings.go
//	volumes/UUID/records/TO-FROM-TIME   a log segment: consecutive records      names.go, segment.go
//	volumes/UUID/index/TO-FROM-SUM      which ranges many segments change       index.go, summary.go
//	volumes/UUID/bases/AT-FROM-TIME     a base: the volume's layers or chunks   base.go
//	volumes/UUID/bases/ffff…            the base of a named snapshot            snapshot_base.go
//	volumes/UUID/pulses/TIME            a sign of life, stored up to 0.6.0      volume_heartbeat.go
//	volumes/UUID/chunks/SUM             a chunk, a pack or a layer's index      layer.go
//	volumes/UUID/sums/…                 block checksums, for the proof          block_sums.go, restore/compare.go
//	volumes/UUID/locks/SERVER.RANDOM    held while making a base or pruning     lock.go
//	volumes/UUID/stretches/FROM-CHUNKS  a finished range of an unfinished base  finished_range.go
//	volumes/UUID/damaged/SUM            marks a chunk to be uploaded again      chunks.go
//	volumes/UUID/retired/RANDOM         names of chunks that no base may use    retired.go
//	volumes/UUID/retained/UNTIL.MODE.…  notes what object lock protects         retention/retainer_pass.go
//	volumes/UUID/pins/NUMBER-…          what a reader or a snapshot needs       readers.go, pins.go
//
// A position in a name is a record's number and header checksum, 16 hexadecimal digits each. The checksum covers all
// earlier history, so log segments link into chains, and the records of a deposed master form a dead end.
//
// A base (full backup) is copied while the volume changes. The image had applied FROM before the copy began, and no
// record after AT can have affected the copy. Replaying the records after FROM on the base therefore yields the volume
// at any record number from AT on.
//
// A fill is a bulk write such as a rollback, between two marks (control records). The states in its middle are not
// consistent, so a plan stops before them (restore/fills.go). A base is published only when AT lies in no fill.
//
// The manifest lists timelines, which are gapless runs of records. A new timeline starts where records never reached
// the archive, or where the cluster abandoned records. The segments' names show where the newest timeline ends, so the
// manifest is rarely rewritten in a bucket, which may keep every version. Servers replace the manifest by
// compare-and-swap; in a directory they lock a file below locks/ for that.
//
// The manifest is a cache of those names. Whoever finds it missing, damaged or cold makes it anew (rebuild.go).
//
// The record with which the operator accepts a changed image is never archived, so a new timeline starts there too
// (position.go). The manifest also lists the ends of abandoned chains, which readers skip (abandon.go). Any other chain
// that contradicts the timelines is a fork (fork.go).
//
// # Clones
//
// A clone that nobody has written to has only a description, whose [SameAs] names a state of its origin (clones.go).
//
// # Thieves
//
// The servers need no permission to delete (objstore/add_only.go), because a retention.Pruner can run elsewhere.
// With object lock, a retention.Retainer keeps the living backup of each volume undeletable, and [AsOf] reads the
// bucket as it was before somebody deleted or overwrote its objects. A [Watch] lets an audit notice replaced log segments.
//
// # Layers
//
// A base lists up to 33 layers, and each covers those before it. The first holds all data of the volume. Each further
// one holds the 4 KiB blocks that had changed when its base was made. A new base repeats the layers of an earlier one
// and adds its own, so it needs no other base object, and pruning may delete any. merge.go bounds the number and the
// size of the layers. The first layer that a standby stores after its activation also says where it differs from the
// last state of its source (departure.go).
//
// A layer is a series of packs. A pack lists runs of bytes, and names the object that holds those that are not zero,
// one after the other. It is either a whole aligned chunk of 4 MiB, or up to 1 MiB of scattered blocks. Three more kinds
// of objects lie among the chunks, and are named by their sums too:
//
//	page       for each pack: [32] sum, or zeroes if it has no data; uvarint number of runs; and for each run a
//	           uvarint distance from the pack's previous run, or from 0, and a uvarint 2 * length + (1 for zeroes)
//	directory  for each page: u64 start of its first run, u64 end of its last run, [32] sum
//	objects    the [32] sums of the layer's packs, pages and directory, ascending; for audits and pruning
//
// A name whose deletion the store has not confirmed is retired: it stays on a list of [32] sums, and no base uses it again.
// The same content then gets the next name that is not retired, counting up in the last four bytes of its sum, big-endian.
// So readers compare only the first 28 bytes. Such a layer is renamed, and its bases and finished ranges have version 3.
//
// A base of version 1 lists whole chunks instead. Releases up to 0.6.0 have stored such bases. They are restored,
// verified and pruned like any other, and the next base inherits their chunks as its first layer.
//
// # Format of an object
//
// Little-endian.
//
//	 0  u32   magic "BRA" and the format version: 2 for a base with layers, 3 if one is renamed, otherwise 1
//	 4  u8    1 manifest, 2 records, 3 base, 4 chunk, 5 lock, note or pin, 6 finished range, 7 description,
//	          8 heartbeat of a volume or a server, 9 list of new volumes or a period's servers, 12 index, 20 checksums,
//	          21 fragment, 22 retired names
//	 5  u8    codec of the content, as of a record: 0 none, 1 s2, 2 zstd
//	 6  u8    cipher: 0 none, 1 AES-256-GCM
//	 7  u8    zero
//	 8  u64   length of the content, in bytes, uncompressed
//	16  [32]  salt; zero without cipher
//	48  …     the content, compressed, then encrypted
//	 …  [32]  SHA-256 of all before
//
// Lists of new volumes, descriptions, heartbeats, manifests, fragments and locks are JSON. A base or a finished range is a u32
// length, a JSON header of that length, and a list. A base of version 1 lists the u64 index and [32] sum of each chunk,
// one of version 2 has its layers in the header, and a finished range lists packs as a page does. A sum (checksum) is
// the content's SHA-256, or its HMAC-SHA256 with a key.
//
// # Encryption
//
// Each object is encrypted with its own key, derived by HKDF-SHA256 from the user's key and a random 32-byte salt.
// No key is used twice, so the nonce can be zero. The object's name and 48-byte header are authenticated, so objects
// cannot be swapped. The store sees only the volume's UUID, numbers, times and sizes. The lists of new volumes hold
// only UUIDs, and are not encrypted.
package archive
