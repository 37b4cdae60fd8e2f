package config

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
)

// Rate is a limit of bytes a second. 0 is off.
type Rate int64

// ParseRate parses a rate as the option bandwidth does, such as 20MiB/s or 200Mbit. It refuses 200Mb, which may mean bits
// or bytes, because a server that starts has nobody to tell how it has read that.
func ParseRate(text string) (Rate, error) {
	n, doubt, err := option.ParseRate(text)
	if err == nil && doubt != "" {
		err = errors.New("it may mean bits or bytes: end it in B or in bit")
	}
	if err != nil {
		return 0, fmt.Errorf("rate %q: %w", text, err)
	}
	return Rate(n), nil
}

// UnmarshalTOML takes "20MiB/s" or a number of bytes.
func (r *Rate) UnmarshalTOML(v any) (err error) {
	*r, err = ParseRate(fmt.Sprint(v))
	return err
}
