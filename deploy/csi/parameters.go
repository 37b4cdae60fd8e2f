package main

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// kubernetesPrefix starts the parameters that the sidecars of Kubernetes add.
	kubernetesPrefix = "csi.storage.k8s.io/"
	// encryptionKey names the storage class's parameter for encryption. The node receives its value under the same key
	// in the volume's context.
	encryptionKey = "encryption"
	luks          = "luks"
	// leaseKey names the parameter for the lease of a claim's share. The volume's context has it under the same key.
	leaseKey = "lease"
	// acceptLossKey names the parameter with which a VolumeAttributesClass may delete history or snapshots.
	acceptLossKey = "accept_loss"
)

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

// required takes pairs of a field's name and value, and returns an error for the first empty value.
func required(fields ...string) error {
	for pair := range slices.Chunk(fields, 2) {
		if pair[1] == "" {
			return invalid("%s is missing", pair[0])
		}
	}
	return nil
}

// parameters are those of a storage class.
type parameters struct {
	copies     int // 0: the servers' default
	encrypted  bool
	acceptLoss bool
	project    string // may contain namespaceVariable
	lease      string // valid, or ""
	options    option.Values
	settings   client.SetRequest // the mutable options; nil fields are unset
	warnings   []string          // about values that may be mistyped
}

func (p *parameters) tags() []string { return *cmp.Or(p.settings.Tags, new([]string)) }
func (p *parameters) apart() string  { return *cmp.Or(p.settings.Apart, new(string)) }

// parseParameters parses the parameters of a storage class (fixed) and of a VolumeAttributesClass (mutable), which
// override them. It rejects unknown keys, because a misspelt "encryption" must not yield an unencrypted volume.
func parseParameters(fixed, mutable map[string]string) (p parameters, err error) {
	for i, given := range []map[string]string{fixed, mutable} {
		var in option.Input
		for _, key := range slices.Sorted(maps.Keys(given)) {
			if o := option.Find(key); i == 1 && (key == encryptionKey || key == projectKey || key == leaseKey || o != nil && !option.Settable(o)) {
				return p, invalid("parameter %s cannot change; set it in the storage class", key)
			}
			if err := p.add(&in, key, cmp.Or(given[key], option.Off)); err != nil {
				return p, invalid("parameter %v", err)
			}
		}
		p.options = p.options.With(in.Values)
		p.warnings = append(p.warnings, in.Warnings...)
	}
	if err := p.options.CheckMembers(); err != nil {
		return p, invalid("parameters: %v", err)
	}
	var q client.CreateRequest
	option.Fill(&q, p.options)
	p.copies, p.settings = cmp.Or(q.Copies, len(q.Servers)), p.options.Set()
	return p, nil
}

func (p *parameters) add(in *option.Input, key, value string) error {
	switch o := option.Find(key); {
	case strings.HasPrefix(key, kubernetesPrefix):
	case key == encryptionKey:
		p.encrypted = strings.EqualFold(value, luks)
		if !p.encrypted && !strings.EqualFold(value, option.Off) {
			return fmt.Errorf("%s %q: want luks or off", key, value)
		}
	case key == acceptLossKey:
		p.acceptLoss = value == "true"
		if !p.acceptLoss && value != "false" {
			return fmt.Errorf("%s %q: want true or false", key, value)
		}
	case key == leaseKey:
		p.lease = value
		_, err := sharespec.ParseLease(value)
		return err
	case key == projectKey && value == option.Off:
	case key == projectKey:
		p.project = value
		if !client.ValidName(strings.ReplaceAll(value, namespaceVariable, "x")) {
			return fmt.Errorf("%s %q: want a project's name, in which %s stands for the claim's namespace", key, value, namespaceVariable)
		}
	case o == nil:
		return fmt.Errorf("%q is unknown; want %s, project, lease or encryption", key, strings.Join(option.Names(option.Except(option.Shared, option.Image)), ", "))
	case o.Name == option.Shared:
		return errors.New("shared does not apply; a Kubernetes claim with ReadWriteMany and volumeMode Block gets a shared volume")
	case o.Name == option.Image:
		return errors.New("image does not apply, because all volumes of the class would have the same file")
	// "off" for an option that names servers means that none are named.
	case value == option.Off && o.Change == option.ByMember && o.Name != option.Copies:
	default:
		return in.Add(key, value)
	}
	return nil
}

// warn logs the warnings about parameters that may be mistyped, because a CSI response has no place for a warning.
func (p *parameters) warn(log *slog.Logger, volume string) {
	for _, warning := range p.warnings {
		log.Warn("a parameter may be mistyped", "volume", volume, "warning", warning)
	}
}

// access says how a pod wants to use a volume. It is the parsed form of a CSI volume capability that the driver
// supports.
type access struct {
	block     bool
	fs        string   // "" accepts the file system on the volume, and formats a blank volume with ext4
	flags     []string // for mount; may be secret
	readOnly  bool
	shared    bool // several nodes write to the block device
	exported  bool // several nodes write to the file system, so it needs a share
	exclusive bool // only one pod may use it
}

func parseAccess(c *csi.VolumeCapability) (a access, err error) {
	a = access{block: c.GetBlock() != nil, fs: c.GetMount().GetFsType(), flags: c.GetMount().GetMountFlags()}
	switch {
	case c == nil:
		return a, invalid("volume_capability is missing")
	case !a.block && c.GetMount() == nil:
		return a, invalid("volume_capability is neither block nor mount")
	case a.fs != "" && a.fs != "ext4" && a.fs != "xfs":
		return a, invalid("file system %q is not supported; use ext4 or xfs", a.fs)
	}
	switch mode := c.GetAccessMode().GetMode(); mode {
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER:
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER:
		a.exclusive = true
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY:
		a.readOnly = true
	case csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER:
		a.shared = a.block
		a.exported = !a.block
	default:
		return a, invalid("access mode %s is not supported", mode)
	}
	return a, nil
}

// needs lists the properties that a new volume must have for all its capabilities.
type needs struct {
	shared   bool
	exported bool
	minBytes int64
}

func (c *controller) parseNeeds(capabilities []*csi.VolumeCapability, encrypted bool) (n needs, err error) {
	n.minBytes = sizeMin
	for _, capability := range capabilities {
		a, err := parseAccess(capability)
		switch {
		case err != nil:
			return n, err
		case a.fs == "xfs":
			n.minBytes = sizeMinXFS
		case a.exported:
			n.minBytes = max(n.minBytes, sizeMinShare)
		case !a.block:
			n.minBytes = max(n.minBytes, sizeMinExt4)
		}
		n.shared = n.shared || a.shared
		n.exported = n.exported || a.exported
	}
	switch {
	case n.exported && c.services == nil:
		return n, errNoShares
	case n.exported && n.shared:
		return n, invalid("several nodes can write to a volume's file system or to its block device, but not to both")
	}
	if encrypted {
		n.minBytes += sizeLUKS
		// One node at a time gets such a device, because two could format it at once. That is enough for a backup program,
		// which fills a ReadWriteMany claim as a block device before it becomes a file system.
		n.shared = false
	}
	return n, nil
}

var errSharedLUKS = invalid("a volume that was created as shared cannot be encrypted, because two nodes could format the volume at once")

// chooseSize returns a size within r of at least minBytes, in whole MiB if the limit allows.
func chooseSize(r *csi.CapacityRange, minBytes int64) (int64, error) {
	want := r.GetRequiredBytes()
	limit := min(cmp.Or(r.GetLimitBytes(), sizeMax), sizeMax)
	if want < 0 || limit < 0 {
		return 0, invalid("capacity_range is negative")
	}
	want = max(cmp.Or(want, min(sizeDefault, limit/sectorBytes*sectorBytes)), minBytes)
	for _, unit := range []int64{mib, sectorBytes} {
		if size := (want + unit - 1) / unit * unit; want <= limit && size <= limit {
			return size, nil
		}
	}
	return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes in whole sectors of 512, but the limit is %d", want, limit)
}
