// Package wire implements the protocol between servers: the handshake, the frames and their messages. Any
// input yields a message or an error, lengths are checked against limits.go before anything is allocated,
// every flipped bit is detected, and records arrive exactly as the journals store them. Ordering, timeouts,
// retries and encryption are left to the link and the state machine.
//
// It has no goroutines, no clock and no sockets. A [Writer] and a [Reader] belong
// to one goroutine each; everything else is pure.
//
// # Handshake
//
// All numbers are little-endian. The dialer sends its Hello and the other side replies with its own. Each
// then checks the other's ([Check]) and sends a Verdict, in the same order. A side that refuses closes the
// link after its Verdict; otherwise frames follow in both directions. See [Dial] and [Accept].
//
//	Hello                              Verdict
//	 0  [8] "blockrep"                  0  [8] "brverdic"
//	 8  u32 length n, at most 4096      8  u32 length n, at most 4096
//	12  u16 lowest version spoken      12  u8  cause, 0 = accepted
//	14  u16 highest version spoken     13  u16 version chosen
//	16  [8] server id, NUL padded      15  text reason
//	24  [16] incarnation
//	40  [16] nonce of this start
//	56  text cluster
//	    text software
//	12+n u32 CRC-32C of all before     12+n u32 CRC-32C of all before
//
// All versions share this layout. Later ones may add fields before the sum, which older readers ignore.
//
// # Frame
//
//	 0  u32  magic "BRF" and the version of this layout, 1
//	 4  u8   type             which message, see [Type]
//	 5  u8   flags            none defined; must be zero
//	 6  u16  zero
//	 8  u64  tag              XXH3-64 of the volume's name
//	16  u32  length n         bytes of body, at most MaxBody
//	20  u32  head h           bytes of body that the body's sum covers
//	24  u32  body sum         CRC-32C of the body's first h bytes
//	28  u32  header sum       CRC-32C of bytes 0..27
//	32  [n]  body
//
// The header has its own sum so that the reader never waits for a body of a corrupt length. h equals n except
// in messages with records, which take up the rest of the body. Records carry their own sums (package
// record), so the frame does not sum them again.
//
// A frame of type 255 is a piece. Its tag, head and sum are zero, and its body is the next part of one ordinary frame. The
// first piece has at least that frame's header. Whole frames may lie between two pieces, and are delivered first.
//
// # Body
//
// The body is the fields of the message in order, without padding. These are the building blocks:
//
//	u8 u16 u32 u64 i64
//	flag     u8, 0 or 1
//	enum     u8, 0 = unset; a value above the last known one is refused
//	size     i64, 0..2^60: a number of bytes or an offset
//	server   [8], an id of 1 to 8 bytes [a-z0-9-], NUL padded, or zero
//	uuid     [16]
//	epoch    u64 counter, server                                    (16 bytes)
//	pos      u64 number, u64 header sum                             (16 bytes)
//	text     u16 count of bytes, UTF-8
//	blob     u32 count of bytes, bytes
//	list(x)  u32 count, that many x
//	life     server, uuid incarnation                               (24 bytes)
//	state    epoch, u64 number, list(life, enum role, flag votes) members,
//	         list(life) in-sync, list(u64 id, life, epoch, u64 number) forks, epoch overruled,
//	         enum on-degraded, size keep, uuid volume, text name, size,
//	         u8 (1: shared; 2: healing follows; 4: text settings follows)
//	healing  i64 heal-after, text tags, text apart, server from, server to, enum cause,
//	         list(server) evicted
//	start    epoch, pos first, flag forced, flag loss               (34 bytes)
//	memory   server, uuid incarnation, epoch, pos durable           (56 bytes);
//	         a witness is at number 0, with the number of its roster in place of the sum
//
// And these the messages:
//
//	 1 Greeting       text name, uuid volume, uuid incarnation, state, epoch promised,
//	                  epoch following, list(start) epochs,
//	                  pos last, u64 first, u64 checkpoint, u64 applied, u64 committed,
//	                  enum role, flag resyncing, flag distrusted, flag split-brain,
//	                  size, list(memory), i64 free, list(server) servers
//	 2 Prepare        epoch, state
//	 3 Promise        epoch, flag ok, text reason, Greeting
//	 4 Join           epoch, state, list(start) epochs, pos match, flag resync,
//	                  u64 last, u64 commit, blob table
//	 5 Joined         epoch, flag ok, text reason, pos last, flag resync
//	 6 Append         epoch, u64 commit, u64 floor, u32 count; records
//	 7 Ack            epoch, uuid incarnation, pos durable, u64 applied, i64 free,
//	                  i64 image-room, u64 image-at, flag resyncing
//	 8 Request        epoch, u64 from, u64 to
//	 9 Heartbeat      epoch, i64 sent-at, u64 last, u64 commit, u64 floor
//	10 HeartbeatAck   Ack, i64 sent-at, flag ok, i64 lease
//	11 ReadIndex      epoch, u64 id
//	12 ReadIndexOK    epoch, u64 id, u64 commit
//	13 Forward        epoch, u64 index, u32 count; records (unnumbered: number and epoch 0)
//	14 Refuse         epoch, u64 attachment, u64 operation, enum code, text reason
//	15 StateUpdate    state
//	16 StateAck       epoch, u64 number
//	17 Handover       epoch
//	18 HandoverReady  epoch, flag ok, text reason, pos last, state
//	19 TakeOver       epoch
//	20 Query          u64 id
//	21 HashQuery      epoch, u64 id, size offset, size block, size length, list(u64) hashes;
//	                  block 0 without hashes asks for the holes
//	22 ExtentData     epoch, u64 id, size offset, size length, u64 applied,
//	                  list(size offset, size length, flag zero, enum codec, blob data) chunks;
//	                  zero also carries twice the flaw (1: lost, 2: unchecked)
//	23 Leaving        text reason, flag failed, flag restart, epoch vow
//	24 Fetch          u64 seq
//	25 Fetched        u64 seq, u32 count; records
//	26 SizeQuery      u64 id, size size
//	27 SizeAnswer     u64 id, flag ok, flag force, text reason
//	28 Disk           size free, size need, text path
//	29 Zeroes         epoch, u64 at, list(u64) operations
//	30 Idle           epoch, u64 attachment, u64 operation, u64 after ("behind" in the golden file)
//	31 Ask            u64 id, text method, text path, blob body
//	32 Answer         u64 id, u16 status, blob body
//	33 Clients        blob table
//	34                no longer used
//	35 Allowance      flag granted, u64 request-parts, u64 bytes, u16 clients, flag lacks-requests, flag lacks-bytes
//	36 Quiet          u32 writes, u32 busy
//	37 Beat           i64 every
//	38 Rest           epoch, i64 offer, u64 last
//	39 BlockQuery     epoch, u64 id, list(size lo, size hi) extents, list(u64) hashes
//	40 Hung           i64 for
//	41 PassOn         list(server) to, i64 wait, Append
//	42 Passed         epoch, u32 count; records
//	43 Detour         epoch, u64 commit, u64 floor, server via, u64 first, pos last, i64 within
//	44 Missed         epoch, server to, u64 first
//	45 Jammed         i64 every
//	46 Packed         u32 length, blob data: the body of an Append, compressed with zstd
//	47 Queued         enum data, u64 next
//	48 Waiting        epoch
//
// Greeting is the released name of [StatusMessage], and Rest is the released name of [Quiesce].
//
// Annotated examples of every frame are in testdata.
package wire
