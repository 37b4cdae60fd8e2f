package election

import (
	"encoding/json"

	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// plainDefinition has the default encoding.
type plainDefinition Definition

// MarshalJSON seals a share that a gateway of release 0.5.0 must not serve; see sharespec.Seal.
func (d Definition) MarshalJSON() ([]byte, error) {
	sharespec.Seal(&d.ShareSpec, d.SharedVolume, false)
	return json.Marshal(plainDefinition(d))
}

// UnmarshalJSON is the inverse of MarshalJSON. A stopped share, which only a server of 0.5.0 sends, stays sealed.
func (d *Definition) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*plainDefinition)(d))
	spec := d.ShareSpec
	if stopped := sharespec.Unseal(&spec, d.SharedVolume); !stopped {
		d.ShareSpec = spec
	}
	return err
}
