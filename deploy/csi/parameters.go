package main

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/schedule"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// kubernetesPrefix starts the parameters that the sidecars of Kubernetes add.
	kubernetesPrefix = "csi.storage.k8s.io/"
	// encryptionKey is a parameter, and reaches the node in the volume's context.
	encryptionKey = "encryption"
	luks          = "luks"
	copiesMax     = 7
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
	copies    int // 0: the servers' default
	encrypted bool
	settings  client.SetRequest // the mutable ones; nil fields are unset
}

func (p *parameters) tags() []string { return *cmp.Or(p.settings.Tags, new([]string)) }
func (p *parameters) apart() string  { return *cmp.Or(p.settings.Apart, new(string)) }

// parseParameters rejects unknown keys, because a misspelt "encryption" must not yield a plain volume. Mutable
// parameters override fixed ones.
func parseParameters(fixed, mutable map[string]string) (p parameters, err error) {
	for i, given := range []map[string]string{fixed, mutable} {
		for _, key := range slices.Sorted(maps.Keys(given)) {
			if i == 1 && (key == "copies" || key == encryptionKey) {
				return p, invalid("parameter %s cannot change; set it in the storage class", key)
			}
			if err := p.set(key, given[key]); err != nil {
				return p, invalid("parameter %q: %v", key, err)
			}
		}
	}
	return p, nil
}

func (p *parameters) set(key, value string) (err error) {
	if value == "off" {
		value = ""
	}
	switch key {
	case "copies":
		if p.copies, err = strconv.Atoi(value); err != nil || p.copies < 1 || p.copies > copiesMax {
			return errors.New("want a number from 1 to 7")
		}
	case encryptionKey:
		p.encrypted = value == luks
		if !p.encrypted && value != "" {
			return errors.New("want luks or off")
		}
	case "tags":
		p.settings.Tags = new(append([]string{}, strings.Fields(strings.ReplaceAll(value, ",", " "))...))
	case "apart":
		p.settings.Apart = &value
	case "heal_after":
		p.settings.HealAfterSeconds, err = parseSeconds(value)
	case "follow":
		p.settings.Follow = cmp.Or(value, "off")
		if value != "" && value != "master" && value != "copy" {
			return errors.New("want master, copy or off")
		}
	case "iops":
		p.settings.IOPS = new(int64)
		*p.settings.IOPS, err = units.ParseIOPS(cmp.Or(value, "off"))
	case "bandwidth":
		p.settings.BandwidthBytes = new(int64)
		*p.settings.BandwidthBytes, err = units.ParseBandwidth(cmp.Or(value, "off"))
	case "history":
		p.settings.HistorySeconds, err = parseSeconds(value)
	case "bookmarks":
		var plan schedule.Plan
		plan, err = schedule.Parse(value)
		p.settings.Bookmarks = new(plan.String())
	default:
		if !strings.HasPrefix(key, kubernetesPrefix) {
			return errors.New("unknown; want copies, tags, apart, heal_after, follow, history, bookmarks, iops, bandwidth or encryption")
		}
	}
	return err
}

func parseSeconds(text string) (*int64, error) {
	d, ok := units.ParseDays(text)
	if !ok {
		return nil, errors.New("want a time such as 30m or 7d, or off")
	}
	return new(int64(d.Seconds())), nil
}

// access is a supported volume capability.
type access struct {
	block     bool
	fs        string   // "": the one on the volume, or ext4
	flags     []string // for mount; may be secret
	readOnly  bool
	shared    bool // several nodes write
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
		a.shared = true
		if !a.block {
			return a, invalid("several nodes would destroy ext4 or xfs; use ReadWriteOnce, or volumeMode Block")
		}
	default:
		return a, invalid("access mode %s is not supported", mode)
	}
	return a, nil
}

// needs lists the properties that a new volume must have for all its capabilities.
type needs struct {
	shared   bool
	minBytes int64
}

func parseNeeds(capabilities []*csi.VolumeCapability, encrypted bool) (n needs, err error) {
	n.minBytes = sizeMin
	for _, c := range capabilities {
		a, err := parseAccess(c)
		switch {
		case err != nil:
			return n, err
		case a.fs == "xfs":
			n.minBytes = sizeMinXFS
		case !a.block:
			n.minBytes = max(n.minBytes, sizeMinExt4)
		}
		n.shared = n.shared || a.shared
	}
	if encrypted && n.shared {
		return n, errSharedLUKS
	}
	if encrypted {
		n.minBytes += sizeLUKS
	}
	return n, nil
}

var errSharedLUKS = invalid("encryption does not work with ReadWriteMany, because two nodes could format the volume at once")

// chooseSize returns a size within r of at least minBytes, in whole MiB if the limit allows.
func chooseSize(r *csi.CapacityRange, minBytes int64) (int64, error) {
	want, limit := r.GetRequiredBytes(), min(cmp.Or(r.GetLimitBytes(), sizeMax), sizeMax)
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
