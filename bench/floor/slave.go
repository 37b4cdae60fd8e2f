package main

import (
	"log"
	"net"
)

// runSlave accepts the master's connection at addr. It logs the records that arrive in batches, and acknowledges each
// batch with its last sequence number.
func runSlave(s *store, addr string) {
	conn := must(must(net.Listen("tcp", addr)).Accept())
	buf := make([]byte, bufferBytes)
	have := 0
	for {
		have += must(conn.Read(buf[have:]))
		whole := 0
		for r := range records(buf[:have]) {
			if !r.intact() {
				log.Fatalf("floor: record %d is damaged", r.seq())
			}
			whole += len(r)
		}
		if whole > 0 {
			must(conn.Write(s.append(buf[:whole]).key()))
			have = copy(buf, buf[whole:have])
		}
	}
}
