package daemon

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// exportName is a parsed export name. An empty volume selects the server's only one. Unknown options are
// rejected, so that a typo never falls back to a default.
type exportName client.ExportName

func parseExportName(s string) (exportName, error) {
	volume, query, _ := strings.Cut(s, "?")
	n := exportName{Volume: volume}
	if query == "" {
		return n, nil
	}
	seen := map[string]bool{}
	for _, option := range strings.Split(query, "&") {
		key, escaped, hasValue := strings.Cut(option, "=")
		value, err := url.PathUnescape(escaped)
		if err != nil {
			return n, fmt.Errorf("export name %q: option %q: %w", s, option, err)
		}
		if seen[key] {
			return n, fmt.Errorf("export name %q: option %q is given twice", s, key)
		}
		seen[key] = true
		if err := n.set(key, value, hasValue); err != nil {
			return n, fmt.Errorf("export name %q: %w", s, err)
		}
	}
	if n.Backup && !client.ValidName(n.Volume) {
		return n, fmt.Errorf("export name %q: backup needs the name or the id of an archived volume before the ?", s)
	}
	if n.Backup && n != (exportName{Volume: n.Volume, Backup: true, At: n.At, AsOf: n.AsOf, Client: n.Client, ReadOnly: n.ReadOnly, Reconnects: n.Reconnects}) {
		return n, fmt.Errorf("export name %q: backup goes only with at=, as_of=, client=, readonly and reconnects", s)
	}
	if n.AsOf != "" && !n.Backup {
		return n, fmt.Errorf("export name %q: as_of= needs backup", s)
	}
	if n.At != "" && (n.Stale || n.Takeover) {
		return n, fmt.Errorf("export name %q: at= opens an earlier state, which needs neither stale=ok nor takeover", s)
	}
	if n.Queues > 0 && n.Token == 0 {
		return n, fmt.Errorf("export name %q: queues= needs token=", s)
	}
	if (n.Begin || n.Since > 0) && n.Token == 0 {
		return n, fmt.Errorf("export name %q: begin and since= need token=", s)
	}
	if n.Since > 0 && (n.Begin || n.Takeover) {
		return n, fmt.Errorf("export name %q: since= is for a reconnect, and begin and takeover for the first connection", s)
	}
	if n.Stale && n.Takeover {
		return n, fmt.Errorf("export name %q: stale=ok is for reading, and takeover for writing", s)
	}
	return n, nil
}

func (n *exportName) set(key, value string, hasValue bool) (err error) {
	switch key {
	case "client":
		n.Client = value
		if !client.ValidClient(value) {
			return fmt.Errorf("client %q: want 1 to %d printable characters", value, client.ClientMax)
		}
	case "token":
		if n.Token, err = strconv.ParseUint(value, 10, 64); err != nil || n.Token == 0 {
			return fmt.Errorf("token %q: want a number from 1", value)
		}
	case "begin":
		n.Begin, err = switchOption(key, value, hasValue)
	case "since":
		if n.Since, err = strconv.ParseUint(value, 10, 64); err != nil || n.Since == 0 {
			return fmt.Errorf("since %q: want a number from 1", value)
		}
	case "takeover":
		n.Takeover, err = switchOption(key, value, hasValue)
	case "readonly":
		n.ReadOnly, err = switchOption(key, value, hasValue)
	case "stale":
		n.Stale = value == "ok"
		if !n.Stale {
			return fmt.Errorf("stale %q: want stale=ok", value)
		}
	case "at":
		n.At = value
		if value == "" {
			return errors.New("at: want the name of a snapshot, a time or a number, such as at=-15m")
		}
	case "as_of":
		n.AsOf = value
		_, err = client.ParseAsOf(value, time.Now())
	case "backup":
		n.Backup, err = switchOption(key, value, hasValue)
	case "id":
		var id record.VolumeID
		if id.UnmarshalText([]byte(value)) != nil {
			return fmt.Errorf("id %q: want a volume's UUID", value)
		}
		n.ID = id.String()
	case "servers":
		n.Servers, err = switchOption(key, value, hasValue)
	case "queues":
		if n.Queues, err = strconv.Atoi(value); err != nil || n.Queues < 1 || n.Queues > client.QueuesMax {
			return fmt.Errorf("queues %q: want a number from 1 to %d", value, client.QueuesMax)
		}
	case "reconnects":
		n.Reconnects, err = switchOption(key, value, hasValue)
	default:
		return fmt.Errorf("unknown option %q%s", key, term.DidYouMean(key, []string{"client", "token", "takeover", "readonly", "stale", "at", "backup"}))
	}
	return err
}

// switchOption parses a boolean option: "takeover", "takeover=1" or "takeover=0".
func switchOption(key, value string, hasValue bool) (bool, error) {
	switch {
	case !hasValue || value == "1":
		return true, nil
	case value == "0":
		return false, nil
	}
	return false, fmt.Errorf("%s=%q: want %s alone", key, value, key)
}

// identity returns the client's identity: the verified certificate name, else the client= option, else its
// address.
func (n *exportName) identity(tlsName, addr string) string {
	switch {
	case tlsName != "":
		return writers.ClientIdentity(tlsName)
	case n.Client != "":
		return writers.ClientIdentity(n.Client)
	}
	return addr
}
