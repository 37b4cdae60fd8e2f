package commands

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/urfave/cli/v2"
)

// Comes from: the flags of share create and share set. Does: parses them, and reads the secret's file. Goes to: the
// request, which package sharespec checks.

// secretFileBytesMax bounds the file with a share's secret.
const secretFileBytesMax = 4 << 10

// shareAccessFlags returns the flags that share create and share set have in common.
func shareAccessFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "allow", Usage: "NFS: the clients' addresses or `NETWORKS`, such as 10.0.0.0/24 (repeat, or use commas)"},
		&cli.BoolFlag{Name: "root-squash", Usage: "NFS: treat a client's root as the user nobody"},
		&cli.StringSliceFlag{Name: "rule", Usage: "NFS: `RULES` for some clients, such as 10.0.0.17=ro (repeat, or use commas)"},
		&cli.BoolFlag{Name: "look-up-groups", Usage: "NFS: take a user's groups from the gateway's host"},
		&cli.StringFlag{Name: "lease", Usage: "NFS: a silent client keeps its locks for `TIME`, 10s to 10m; a new share has 90s"},
		&cli.StringSliceFlag{Name: "initiator", Usage: "iSCSI and NVMe: the clients' `NAMES`, IQNs or NQNs (repeat, or use commas)"},
		&cli.StringFlag{Name: "chap-file", Usage: "iSCSI: clients must know the user name and the secret in `FILE`"},
		&cli.StringFlag{Name: "dhchap-file", Usage: "NVMe: clients must know the key in `FILE`"},
		noMajorityFlag(), dryRunFlag(),
	}
}

func clientsStoppedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "clients-stopped", Usage: "all earlier clients, also suspended ones, have unmounted the share"}
}

func createShareRequest(c *cli.Context) (q client.CreateShareRequest, err error) {
	q = client.CreateShareRequest{Serial: c.String("serial"), Target: c.String("target"), NoWait: c.Bool("no-wait"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	q.ShareSpec = client.ShareSpec{Port: c.Int("port"), RootSquash: c.Bool("root-squash"), FileSystem: c.String("file-system"),
		Initiators: flagValues(c, "initiator"), BlockSize: c.Int("block-size")}
	q.ClientsStopped = c.Bool("clients-stopped")
	q.Rules = flagValues(c, "rule")
	q.LookUpGroups = c.Bool("look-up-groups")
	kinds := 0
	for _, kind := range []client.ShareKind{client.ShareNFS, client.ShareISCSI, client.ShareNVMe} {
		if c.Bool(string(kind)) {
			q.Kind = kind
			kinds++
		}
	}
	switch {
	case kinds != 1:
		return q, errors.New("give exactly one of --nfs, --iscsi and --nvme")
	case c.IsSet("chap-file") && q.Kind != client.ShareISCSI:
		return q, errors.New("--chap-file is only for iSCSI")
	case c.IsSet("dhchap-file") && q.Kind != client.ShareNVMe:
		return q, errors.New("--dhchap-file is only for NVMe")
	}
	if text := c.String("address"); c.IsSet("address") {
		if q.Address, err = netip.ParsePrefix(text); err != nil {
			return q, fmt.Errorf("--address %q: want an IP address with the prefix length of its network, such as 10.0.0.200/24", text)
		}
	}
	if q.Allow, err = allowedNetworks(c); err != nil {
		return q, err
	}
	if c.IsSet("lease") {
		if q.LeaseSeconds, err = sharespec.ParseLease(c.String("lease")); err != nil {
			return q, err
		}
	}
	q.Secret, err = shareSecret(c)
	return q, err
}

func setShareRequest(c *cli.Context) (q client.SetShareRequest, err error) {
	q = client.SetShareRequest{NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	secrets := 0
	for _, given := range []bool{c.IsSet("chap-file"), c.IsSet("dhchap-file"), c.Bool("no-secret")} {
		if given {
			secrets++
		}
	}
	if secrets > 1 {
		return q, errors.New("give only one of --chap-file, --dhchap-file and --no-secret")
	}
	if secrets == 1 {
		q.Secret = new(client.ShareSecret)
		if *q.Secret, err = shareSecret(c); err != nil {
			return q, err
		}
	}
	if c.IsSet("allow") {
		q.Allow = new([]netip.Prefix)
		if *q.Allow, err = allowedNetworks(c); err != nil {
			return q, err
		}
	}
	if c.IsSet("initiator") {
		q.Initiators = new(append([]string{}, flagValues(c, "initiator")...))
	}
	if c.IsSet("lease") {
		q.LeaseSeconds = new(int)
		if *q.LeaseSeconds, err = sharespec.ParseLease(c.String("lease")); err != nil {
			return q, err
		}
	}
	if c.IsSet("root-squash") {
		q.RootSquash = new(c.Bool("root-squash"))
	}
	if c.IsSet("look-up-groups") {
		q.LookUpGroups = new(c.Bool("look-up-groups"))
	}
	if c.IsSet("rule") || c.Bool("no-rules") {
		q.Rules = new(flagValues(c, "rule"))
		if c.Bool("no-rules") != (len(*q.Rules) == 0) { // an empty variable in a script must make nobody a writer
			return q, errors.New("give either rules with --rule, or --no-rules")
		}
	}
	if q.Rules == nil && q.LookUpGroups == nil && q.Secret == nil && q.Allow == nil && q.Initiators == nil && q.RootSquash == nil && q.LeaseSeconds == nil {
		return q, errors.New("give what is to change, such as --allow or --initiator")
	}
	return q, nil
}

// flagValues returns the values of a flag that may be repeated, and that may have several values with commas between them.
func flagValues(c *cli.Context, flag string) []string {
	return parse.List(strings.Join(c.StringSlice(flag), ","))
}

func allowedNetworks(c *cli.Context) (list []netip.Prefix, err error) {
	for _, text := range flagValues(c, "allow") {
		network, err := sharespec.ParseNetwork(text)
		if err != nil {
			return nil, fmt.Errorf("--allow %q: %w", text, err)
		}
		list = append(list, network)
	}
	return list, nil
}

// shareSecret reads the file of --chap-file or --dhchap-file. It returns the empty secret if neither is given.
func shareSecret(c *cli.Context) (s client.ShareSecret, err error) {
	flag := "chap-file"
	if c.IsSet("dhchap-file") {
		flag = "dhchap-file"
	} else if !c.IsSet(flag) {
		return s, nil
	}
	text, err := readSecretFile(c.String(flag))
	if err == nil {
		s, err = parseShareSecret(text, flag == "chap-file")
	}
	if err != nil {
		return s, fmt.Errorf("--%s: %w", flag, err)
	}
	return s, nil
}

func readSecretFile(path string) (string, error) {
	f, err := os.Open(path)
	if pathError, ok := errors.AsType[*os.PathError](err); ok { // omit the path, because it may be the secret itself by mistake
		return "", fmt.Errorf("the file cannot be opened: %w", pathError.Err)
	}
	defer f.Close() // the error does not matter, because nothing was written
	text, err := io.ReadAll(io.LimitReader(f, secretFileBytesMax+1))
	if err == nil && len(text) > secretFileBytesMax {
		err = fmt.Errorf("the file has more than %d bytes", secretFileBytesMax)
	}
	return string(text), err
}

var (
	commentLine = regexp.MustCompile(`^\s*(#|;|//)`)
	inQuotes    = regexp.MustCompile(`^(".*"|'.*')$`)
	// otherSyntax matches two words that are not a user and a secret: "NAME: VALUE", "user=NAME password=SECRET" and
	// "USER:SECRET #comment". An IQN is a common user name, and has a colon of its own, after a dot.
	otherSyntax = regexp.MustCompile(`^\s*(\S+[:=,]\s+\S|(?i:user(name)?=)|[^\s.]+:\S+\s+#)`)
)

// parseShareSecret parses a line for the initiators, and optionally one for the target. With chap, each line has a user
// name before the secret. No error quotes the text.
func parseShareSecret(text string, chap bool) (s client.ShareSecret, err error) {
	var users, passwords [2]string
	n := 0
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) { // Windows' editors begin a file with this mark
		words := strings.Fields(line)
		if len(words) == 0 || commentLine.MatchString(line) {
			continue
		}
		if len(words) == 1 && chap {
			words = strings.SplitN(words[0], ":", 2)
		}
		switch {
		case strings.ContainsRune(line, 0):
			return s, errors.New("the file is not plain text; save it as UTF-8")
		case inQuotes.MatchString(strings.TrimSpace(line)) || slices.ContainsFunc(words, inQuotes.MatchString):
			return s, errors.New("remove the quotes from the file, because they would become a part of the secret")
		case n == len(passwords):
			return s, errors.New("the file has more than two lines")
		case chap && (len(words) != 2 || words[0] == "" || words[1] == "" || otherSyntax.MatchString(line)):
			return s, errors.New(`want the line "USER SECRET" or "USER:SECRET" in the file`)
		case chap:
			users[n] = words[0]
		case len(words) != 1:
			return s, errors.New("want only a key in each line of the file")
		}
		passwords[n] = words[len(words)-1]
		n++
	}
	if n == 0 {
		return s, errors.New("the file is empty")
	}
	return client.ShareSecret{User: users[0], Password: passwords[0], TargetUser: users[1], TargetPassword: passwords[1]}, nil
}
