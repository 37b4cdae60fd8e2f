// Package archive backs up a volume's records, and periodically its full content, to a directory or a bucket
// outside the cluster.
//
// # Promise
//
// The volume can be restored, byte for byte, to any moment that the archive holds. Data objects are immutable and
// named by their content, so concurrent senders do no harm. A damaged or missing object causes an error, never
// wrong data.
//
// # Objects
//
//	arrivals/DAY                        the volumes first described on that day arrivals.go
//	descriptions/UUID                   name, options, snapshots and terms      description.go, history.go
//	successors/UUID.UUID                a family, and an activated standby of it description.go
//	heads/UUID                          the lines and epochs                    head.go, inventory.go
//	volumes/UUID/records/TO-FROM-TIME   a part: consecutive journal records     names.go, part.go
//	volumes/UUID/index/TO-FROM-SUM      which ranges many parts change          index.go, summary.go
//	volumes/UUID/bases/AT-FROM-TIME     a base: the list of the volume's chunks base.go
//	volumes/UUID/bases/ffff…            the base of a named snapshot            snapshot.go
//	volumes/UUID/pulses/TIME            the volume's last sign of life          pulse.go
//	volumes/UUID/chunks/SUM             4 MiB of content, unless all zeroes     chunks.go
//	volumes/UUID/locks/SERVER.RANDOM    held while making a base or pruning     lock.go
//	volumes/UUID/stretches/FROM-CHUNKS  saved progress of an unfinished base    stretch.go
//	volumes/UUID/damaged/SUM            marks a chunk to be uploaded again      chunks.go
//
// A position in a name is a record's number and header sum, 16 hexadecimal digits each. The sum covers all earlier
// history, so parts link into chains, and the records of a deposed master form a dead end.
//
// A base is copied while the volume changes. The image had applied FROM before the copy began, and no record after
// AT can have affected the copy. Replaying the records after FROM on the base therefore yields the volume at any
// number from AT on.
//
// The numbers between the two marks of a rollback or another fill are no moments, and a plan stops before them
// (fills.go). A base is published only when AT lies in no fill.
//
// The head lists lines, which are gapless runs of records. A new line starts where records never reached the
// archive, or where the cluster abandoned records. The part names show where the newest line ends, so the head is
// rarely rewritten in a bucket, which may keep every version. Servers replace the head by compare-and-swap; in a
// directory they lock a file below locks/ for that.
//
// # Views
//
// A plan is either restored or opened as a [View], which reads any range and downloads little else. The indexes tell
// it which page of which part has a block. They are only a shortcut: a view reads the parts that no index describes.
//
// # Format of an object
//
// Little-endian.
//
//	 0  u32   magic "BRA" and the format version, 1
//	 4  u8    1 head, 2 records, 3 base, 4 chunk, 5 lock or a note of damage, 6 stretch, 7 description, 8 pulse,
//	          9 arrivals, 12 index
//	 5  u8    codec of the content, as of a record: 0 none, 1 s2
//	 6  u8    cipher: 0 none, 1 AES-256-GCM
//	 7  u8    zero
//	 8  u64   length of the content, in bytes, uncompressed
//	16  [32]  salt; zero without cipher
//	48  …     the content, compressed, then encrypted
//	 …  [32]  SHA-256 of all before
//
// Arrivals, descriptions, pulses, heads and locks are JSON. A base or stretch is a u32 length, a JSON header of that
// length, and for each chunk its u64 index and [32] sum. The sum is the chunk's SHA-256, or its HMAC-SHA256 with a key.
//
// # Encryption
//
// Each object is encrypted with its own key, derived by HKDF-SHA256 from the user's key and a random 32-byte salt.
// No key is used twice, so the nonce can be zero. The object's name and 48-byte header are authenticated, so objects
// cannot be swapped. The store sees only the volume's UUID, numbers, times and sizes. Arrivals hold only UUIDs, and
// are not encrypted.
package archive
