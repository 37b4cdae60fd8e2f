package archive

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
)

// Comes from: the operator, before relying on an archive. Does: exercises the store as a server would. Goes
// to: the check command.

// FindSecrets checks that the credentials file named in a store's URL, if any, is usable.
func FindSecrets(address string) error {
	u, err := parse(address)
	if err != nil || u.Scheme != "s3" {
		return err
	}
	q, err := optionsOf(u)
	if err != nil || q.Get("credentials") == "" {
		return err
	}
	_, err = (&secrets{path: q.Get("credentials"), profile: q.Get("profile")}).Retrieve()
	return err
}

// Try writes, reads and deletes an object, and checks that the key opens the existing heads.
func Try(ctx context.Context, s Store, k Key) error {
	name, content := "check-"+rand.Text(), []byte("blockrepl check stores this, and deletes it")
	volumes, err := s.Dirs(ctx, volumesDir)
	if err != nil {
		return err
	}
	if len(volumes) > 0 { // test where the servers write, since that directory may belong to another user
		name = join(volumesDir, volumes[0], name)
	}
	if err := s.Put(ctx, name, content, false); err != nil {
		return err
	}
	got, err := s.Get(ctx, name, len(content))
	if err == nil && !bytes.Equal(got, content) {
		err = fmt.Errorf("%s returned different data than was stored", s)
	}
	if err := errors.Join(err, s.Delete(ctx, name)); err != nil {
		return err
	}
	c, err := ReadCatalog(ctx, s, k)
	if err == nil && errors.Is(c.Damage, ErrKey) {
		err = c.Damage
	}
	return err
}
