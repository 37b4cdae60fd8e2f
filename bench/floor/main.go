// Command floor is the least that Go can do for blockrepl's job: three processes, each of which logs a write to
// pebble, fsyncs it and applies it later. It has no failover, TLS or compression, trusts its only client, and a read
// may miss recent writes. It shows how much tuning blockrepl could gain, and is fit for nothing else.
//
//	floor -dir DIR -size BYTES -listen ADDR                    a slave
//	floor -dir DIR -size BYTES -nbd SOCKET -slaves ADDR,ADDR   the master
//
// A slave is one goroutine. The master replies in whichever goroutine learns of the commit. Any error ends the
// process. A record is big-endian:
//
//	number 8 | offset 8 | length 4 | CRC 4 | 72 unused, for the rest of a real header | payload
package main

import (
	"encoding/binary"
	"flag"
	"hash/crc32"
	"iter"
	"log"
	"strings"
)

const (
	headerBytes = 96
	// bufferBytes bounds a batch of records or replies. A single request may be at most half this size.
	bufferBytes = 8 << 20
)

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func main() {
	dir := flag.String("dir", "", "keep the log and the image in `DIR`")
	size := flag.Int64("size", 1<<30, "`BYTES` of the image")
	listen := flag.String("listen", "", "be a slave, and wait for the master at `ADDR`")
	socket := flag.String("nbd", "", "be the master, and serve NBD at the unix `SOCKET`")
	slaves := flag.String("slaves", "", "the slaves' `ADDRS`, with commas")
	flag.Parse()
	if *dir == "" || (*listen == "") == (*socket == "") {
		log.Fatal("floor: want -dir, and either -listen or -nbd; see -help")
	}
	if s := openStore(*dir, *size); *listen != "" {
		runSlave(s, *listen)
	} else {
		runMaster(s, *socket, strings.Split(*slaves, ","))
	}
}

// record is a header and its payload.
type record []byte

func (r record) key() []byte     { return r[:8] }
func (r record) seq() uint64     { return be.Uint64(r) }
func (r record) offset() int64   { return int64(be.Uint64(r[8:])) }
func (r record) payload() []byte { return r[headerBytes:] }
func (r record) intact() bool    { return be.Uint32(r[20:]) == crc32.Checksum(r.payload(), castagnoli) }

// seal fills in the header.
func (r record) seal(seq, offset uint64) {
	be.PutUint64(r, seq)
	be.PutUint64(r[8:], offset)
	be.PutUint32(r[16:], uint32(len(r.payload())))
	be.PutUint32(r[20:], crc32.Checksum(r.payload(), castagnoli))
}

// records yields the whole records at the start of batch.
func records(batch []byte) iter.Seq[record] {
	return func(yield func(record) bool) {
		for len(batch) >= headerBytes {
			n := headerBytes + int(be.Uint32(batch[16:]))
			if n > len(batch) || !yield(batch[:n]) {
				return
			}
			batch = batch[n:]
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal("floor: ", err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
