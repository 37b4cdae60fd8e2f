package main

import (
	"bytes"
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// passphraseKey names the passphrase in the secrets of NodeStageVolume.
const passphraseKey = "passphrase"

// withoutUdev is the environment variable that keeps dmsetup and cryptsetup from waiting for udev, because the host's
// udev never answers in a container.
const withoutUdev = "DM_DISABLE_UDEV=1"

// mapping returns the name of the decrypted device on top of d.
func (d *device) mapping() string { return "blockrepl-" + filepath.Base(d.path) + "-" + d.ID }

// decrypted returns the path of the LUKS mapping on top of d, or "" if it is not open.
func (d *device) decrypted() string { return holder(d.path, d.mapping()) }

// holder returns the path of the device-mapper device with that name on top of device, or "".
func holder(device, name string) string {
	holders, _ := filepath.Glob(filepath.Join("/sys/block", filepath.Base(device), "holders/dm-*")) // the pattern is valid
	for _, holder := range holders {
		if readTrimmed(filepath.Join(holder, "dm/name")) == name {
			return "/dev/" + filepath.Base(holder)
		}
	}
	return ""
}

// plain returns the path of the device with the volume's unencrypted content: the LUKS mapping if one is open, and
// otherwise the NBD device itself.
func (d *device) plain() string { return cmp.Or(d.decrypted(), d.path) }

// top returns the path of the device that pods use.
func (d *device) top() string { return cmp.Or(d.overlay(), d.plain()) }

// openLUKS opens the encrypted device, and formats it first if it is blank.
func (n *node) openLUKS(d *device, passphrase string) error {
	if d.decrypted() != "" {
		return nil
	}
	kind, err := n.formatOnce(d, luksFormat, func(path string) error {
		// Use cheap key derivation, because by default cryptsetup takes up to 1 GiB of memory and two seconds for each
		// volume that it opens.
		return cryptsetup(passphrase, "luksFormat", "--batch-mode", "--type=luks2", "--key-file=-",
			"--pbkdf=argon2id", "--pbkdf-memory=32768", "--pbkdf-force-iterations=4", path)
	})
	if err != nil {
		return err
	}
	if kind != luksFormat {
		return status.Errorf(codes.FailedPrecondition, "volume %s is not encrypted; use a storage class without encryption for it", d.Volume)
	}
	// Pass --disable-keyring, because with the key in the kernel's keyring, resizing would need the passphrase again.
	args := []string{"open", "--key-file=-", "--disable-keyring", "--allow-discards", d.path, d.mapping()}
	if d.ReadOnly {
		args = append(args, "--readonly")
	}
	return cryptsetup(passphrase, args...)
}

func cryptsetup(passphrase string, args ...string) error {
	return runMapper("cryptsetup", passphrase, args)
}

// runMapper runs a program of the device mapper, with the passphrase, if any, on its standard input.
func runMapper(program, passphrase string, args []string) error {
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(passphrase)
	cmd.Env = append(os.Environ(), withoutUdev)
	out, err := cmd.CombinedOutput()
	const wrongPassphrase = 2
	switch {
	case err == nil:
		return nil
	case cmd.ProcessState.ExitCode() == wrongPassphrase && passphrase != "":
		return status.Errorf(codes.PermissionDenied, "%s %s: %s", program, args[0], bytes.TrimSpace(out))
	}
	return status.Errorf(codes.Internal, "%s %s: %v: %s", program, args[0], err, bytes.TrimSpace(out))
}
