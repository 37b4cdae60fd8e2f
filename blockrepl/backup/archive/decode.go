package archive

import (
	"encoding/json"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
)

// decodeJSON decodes the JSON of any object. Whoever can write to a store may have made the object, and its strings go
// on to terminals, logs and events. So decodeJSON escapes the unprintable characters, which no server ever stores.
func decodeJSON(content []byte, into any) error {
	err := json.Unmarshal(content, into)
	plain.Clean(into)
	return plain.Error(err)
}
