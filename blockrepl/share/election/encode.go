package election

import (
	"encoding/json"

	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// plainDefinition has the default encoding.
type plainDefinition Definition

// MarshalJSON seals the share; see sharespec.Seal.
func (d Definition) MarshalJSON() ([]byte, error) {
	sharespec.Seal(&d.ShareSpec, d.SharedVolume, false)
	return json.Marshal(plainDefinition(d))
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (d *Definition) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*plainDefinition)(d))
	sharespec.Unseal(&d.ShareSpec, d.SharedVolume)
	return err
}
