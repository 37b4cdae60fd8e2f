package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Comes from: metadata.go. Does: finds the offset in a snapshot at which the device of a pod begins.
//
// A backup program reads an encrypted claim through the node's LUKS mapping, which hides the header. But a raw block
// volume may also begin with a LUKS header that its user wrote, and then the program sees that header. Only the record
// of the claim tells the two apart.

// The layout of a LUKS header, from the on-disk format specifications of LUKS1 and LUKS2.
const (
	luksMagic       = "LUKS\xba\xbe"
	luksVersionAt   = 6
	luks1PayloadAt  = 104 // the data's offset, in sectors
	luks2JSONAt     = 4 << 10
	luks2BackupAt   = 16 << 10 // the second copy of a header of the usual size
	luksBackupMagic = "SKUL\xba\xbe"
	// luksHeadBytes is how much of a snapshot is read to find and parse its header.
	luksHeadBytes = 64 << 10
)

// hiddenBytes returns how many bytes at the start of a snapshot of v the node hides from pods: 0 unless the claim is
// encrypted. head is the start of the snapshot, and size its size.
func (c cluster) hiddenBytes(ctx context.Context, v *client.ClusterVolume, head []byte, size int64) (int64, error) {
	if !hasLUKSHeader(head) {
		return 0, nil
	}
	r, err := c.claimRecord(ctx, v)
	if err != nil || r.Encryption != luks {
		return 0, err
	}
	offset, err := luksDataOffset(head)
	if err == nil && (offset <= 0 || offset >= size) {
		err = fmt.Errorf("the data would begin at byte %d of %d", offset, size)
	}
	if err != nil {
		return 0, status.Errorf(codes.FailedPrecondition, "read the LUKS header in the snapshot of volume %s: %v; back up the whole device", v.Name, err)
	}
	return offset, nil
}

// claimRecord returns the complete record of the claim of a volume that begins with a LUKS header.
func (c cluster) claimRecord(ctx context.Context, v *client.ClusterVolume) (*record, error) {
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	list, err := c.admin.VolumesOf(ctx, v.UUID)
	if err != nil {
		return nil, rpcError(err, codes.Unavailable)
	}
	i := slices.IndexFunc(list.Volumes, func(line client.VolumeLine) bool { return line.UUID == v.UUID })
	if i < 0 {
		return nil, status.Errorf(codes.Unavailable, "volume %s is on no server that answers; see `blockrepl status`", v.Name)
	}
	if r, err := parseRecord(list.Volumes[i].Claim, list.Volumes[i].Name); err == nil && !r.Cut {
		return r, nil
	}
	return nil, status.Errorf(codes.FailedPrecondition, "volume %s begins with a LUKS header, and has no complete record of its Kubernetes claim "+
		"that says whether pods see that header; back up the whole device, and see `blockrepl-csi claims %[1]s`", v.Name)
}

// hasLUKSHeader also looks for the second header of LUKS2, because cryptsetup opens a device whose first is damaged.
func hasLUKSHeader(head []byte) bool {
	return bytes.HasPrefix(head, []byte(luksMagic)) || bytes.HasPrefix(head[min(len(head), luks2BackupAt):], []byte(luksBackupMagic))
}

// luksDataOffset returns the offset at which the encrypted data follows the LUKS header in head. It returns an error
// unless the decrypted device maps byte for byte to the rest of the volume.
func luksDataOffset(head []byte) (int64, error) {
	if len(head) <= luks2JSONAt || !bytes.HasPrefix(head, []byte(luksMagic)) {
		return 0, errors.New("the first header is damaged")
	}
	if binary.BigEndian.Uint16(head[luksVersionAt:]) == 1 {
		return int64(binary.BigEndian.Uint32(head[luks1PayloadAt:])) * sectorBytes, nil
	}
	var header struct {
		Segments map[string]struct {
			Offset    int64 `json:",string"`
			Size      string
			Integrity any
		}
	}
	text, _, _ := strings.Cut(string(head[luks2JSONAt:]), "\x00")
	if err := json.Unmarshal([]byte(text), &header); err != nil {
		return 0, err
	}
	data := header.Segments["0"]
	if len(header.Segments) != 1 || data.Size != "dynamic" || data.Integrity != nil {
		return 0, errors.New("the volume is being re-encrypted, has integrity protection, or has data of a fixed size")
	}
	return data.Offset, nil
}
