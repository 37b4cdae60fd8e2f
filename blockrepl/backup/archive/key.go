package archive

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// ReadKey reads a file of 64 hexadecimal digits, as printed by `openssl rand -hex 32`. An empty path yields a
// nil Key.
func ReadKey(path string) (Key, error) {
	if path == "" {
		return nil, nil
	}
	text, err := objstore.ReadSmallFile(path)
	if errors.Is(err, fs.ErrNotExist) && !strings.ContainsAny(path, "/.") { // omit path from the message, because it may be the key itself
		return nil, fmt.Errorf("key of the archive: %w; want the path of a file that holds the key", fs.ErrNotExist)
	}
	if err != nil {
		return nil, fmt.Errorf("key of the archive: %w", err)
	}
	k, err := hex.DecodeString(strings.TrimSpace(string(text)))
	if err != nil || len(k) != KeyBytes {
		return nil, fmt.Errorf("key of the archive: %s does not hold %d hexadecimal digits; `openssl rand -hex %d` makes one", path, 2*KeyBytes, KeyBytes)
	}
	return k, nil
}

// Fingerprint returns a short text by which two servers can tell whether they have the same key. It reveals nothing
// about the key, and is "" for no key.
func (k Key) Fingerprint() string {
	if k == nil {
		return ""
	}
	mac := hmac.New(sha256.New, k)
	mac.Write([]byte("blockrepl: the fingerprint of an archive's key"))
	return hex.EncodeToString(mac.Sum(nil)[:8])
}
