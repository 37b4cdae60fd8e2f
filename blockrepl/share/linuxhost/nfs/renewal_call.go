package nfs

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/netip"
)

// NFS 4.1 has no request that renews another client's lease. But nfsd renews a client whenever it looks up that client's id
// (find_client_in_id_table in fs/nfsd/nfs4state.c). DESTROY_CLIENTID makes it do so and nothing else, because a server must
// refuse that request for a client with a session, an open file or a lock (RFC 8881, section 18.50.3).

// renewalAddress is where nfsd listens for the gateway's own calls, inside the share's namespace. They come from that
// address too, which tells them apart from those of a relay.
var renewalAddress = netip.MustParseAddrPort("127.0.0.2:2049")

// lastFragment is set in the length that precedes a message (RFC 5531, section 11).
const lastFragment = 1 << 31

// callRenewals renews the clients' leases, and calls answered after each reply.
func callRenewals(conn io.ReadWriter, clients []nfsdClient, answered func()) error {
	var calls []byte
	for i, c := range clients {
		calls = appendRenewal(calls, uint32(i+1), c.clientID)
	}
	if _, err := conn.Write(calls); err != nil {
		return err
	}
	for range clients {
		if err := readRenewal(conn); err != nil {
			return err
		}
		answered()
	}
	return nil
}

func appendRenewal(calls []byte, xid uint32, clientID uint64) []byte {
	const program, compound, authSys, destroyClientID = 100003, 1, 1, 57
	words := []uint32{
		xid, 0, 2, program, 4, compound, // a call by RPC 2 to NFS 4
		authSys, 20, 0, 0, 0, 0, 0, // by root, without a stamp, a host name or groups
		0, 0, // no verifier
		0, 1, 1, destroyClientID, // no tag, minor version 1, one operation
	}
	calls = binary.BigEndian.AppendUint32(calls, lastFragment|uint32(4*len(words)+8))
	for _, word := range words {
		calls = binary.BigEndian.AppendUint32(calls, word)
	}
	return binary.NativeEndian.AppendUint64(calls, clientID) // nfsd sends and prints the same eight bytes of its memory
}

// readRenewal reads one reply. A client that has left meanwhile is no error.
func readRenewal(conn io.Reader) error {
	const removed, staleClientID, clientIDBusy = 0, 10022, 10074
	var length uint32
	var reply struct {
		XID, Type, Denied, Verifier, VerifierBytes, Rejected uint32
		Status, TagBytes, Operations, Operation, Result      uint32
	}
	if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
		return err
	}
	if length != lastFragment|uint32(binary.Size(reply)) {
		return fmt.Errorf("nfsd has refused the call with a reply of %d bytes", length&^lastFragment)
	}
	if err := binary.Read(conn, binary.BigEndian, &reply); err != nil {
		return err
	}
	if reply.Status != clientIDBusy && reply.Status != staleClientID && reply.Status != removed {
		return fmt.Errorf("nfsd has answered with the NFS error %d", reply.Status)
	}
	return nil
}
