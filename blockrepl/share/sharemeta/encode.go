package sharemeta

import (
	"encoding/json"

	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// plainDefinition has the default encoding.
type plainDefinition ShareDefinition

// MarshalJSON seals the share; see sharespec.Seal.
func (d ShareDefinition) MarshalJSON() ([]byte, error) {
	sharespec.Seal(&d.ShareSpec, d.SharedVolume, d.Stopped)
	return json.Marshal(plainDefinition(d))
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (d *ShareDefinition) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*plainDefinition)(d))
	d.Stopped = sharespec.Unseal(&d.ShareSpec, d.SharedVolume)
	return err
}
