package iscsi

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// The State of an iSCSI share is
//
//	"BRPR" | version, 1 byte | gzip of savedState as JSON
//
// The checksum of gzip makes a damaged State an error, so that it cannot pass for a share without reservations.
const (
	stateMagic   = "BRPR"
	stateVersion = 1
	// stateJSONBytesMax bounds the memory that decoding takes. A registration has 100 to 350 bytes of JSON.
	stateJSONBytesMax = 4 << 20
)

type savedState struct {
	Serial        string       `json:"serial"`
	Registrations reservations `json:"registrations"`
}

func storeReservations(ctx context.Context, state gateway.State, serial string, rs reservations) error {
	data, err := encodeState(serial, rs)
	if err == nil {
		err = state.Store(ctx, data)
	}
	if err != nil {
		return fmt.Errorf("store the persistent reservations: %w", err)
	}
	return nil
}

func encodeState(serial string, rs reservations) ([]byte, error) {
	text, err := json.Marshal(savedState{Serial: serial, Registrations: rs})
	if err != nil {
		return nil, err
	}
	data := bytes.NewBuffer(append([]byte(stateMagic), stateVersion))
	compressor := gzip.NewWriter(data)
	_, err = compressor.Write(text)
	if err := errors.Join(err, compressor.Close()); err != nil {
		return nil, err
	}
	if len(text) > stateJSONBytesMax || data.Len() > gateway.StateBytesMax {
		return nil, fmt.Errorf("%d registrations are more than a share can keep", len(rs))
	}
	return data.Bytes(), nil
}

func decodeState(data []byte) (serial string, rs reservations, err error) {
	rest, ok := bytes.CutPrefix(data, []byte(stateMagic))
	if !ok || len(rest) == 0 {
		return "", nil, errors.New("unknown format")
	}
	if rest[0] != stateVersion {
		return "", nil, fmt.Errorf("version %d of their format needs a newer blockrepl", rest[0])
	}
	decompressor, err := gzip.NewReader(bytes.NewReader(rest[1:]))
	if err != nil {
		return "", nil, err
	}
	text, err := io.ReadAll(io.LimitReader(decompressor, stateJSONBytesMax+1))
	if err != nil {
		return "", nil, err
	}
	var saved savedState
	if err := json.Unmarshal(text, &saved); err != nil {
		return "", nil, err
	}
	if !serialPattern.MatchString(saved.Serial) {
		return "", nil, fmt.Errorf("invalid serial %q", saved.Serial)
	}
	return saved.Serial, saved.Registrations, saved.Registrations.validate()
}
