package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// passphraseKey names the passphrase in the secrets of NodeStageVolume.
const passphraseKey = "passphrase"

// mapping returns the name of the decrypted device on top of d.
func (d *device) mapping() string { return "blockrepl-" + filepath.Base(d.path) + "-" + d.ID }

// decrypted returns the path of that device, or "" if it is not open.
func (d *device) decrypted() string {
	holders, _ := filepath.Glob(filepath.Join("/sys/block", filepath.Base(d.path), "holders/dm-*")) // the pattern is valid
	for _, holder := range holders {
		if name, _ := os.ReadFile(filepath.Join(holder, "dm/name")); strings.TrimSpace(string(name)) == d.mapping() {
			return "/dev/" + filepath.Base(holder)
		}
	}
	return ""
}

// top returns the path of the device that pods use.
func (d *device) top() string {
	if path := d.decrypted(); path != "" {
		return path
	}
	return d.path
}

// openLUKS opens the encrypted device, and formats it first if it is blank.
func (n *node) openLUKS(d *device, passphrase string) error {
	if d.decrypted() != "" {
		return nil
	}
	kind, err := n.formatOnce(d, luksFormat, func(path string) error {
		// By default cryptsetup takes up to 1 GiB of memory and two seconds for each volume that it opens.
		return cryptsetup(passphrase, "luksFormat", "--batch-mode", "--type=luks2", "--key-file=-",
			"--pbkdf=argon2id", "--pbkdf-memory=32768", "--pbkdf-force-iterations=4", path)
	})
	if err != nil {
		return err
	}
	if kind != luksFormat {
		return status.Errorf(codes.FailedPrecondition, "volume %s is not encrypted; use a storage class without encryption for it", d.Volume)
	}
	// With the key in the kernel's keyring, resizing would need the passphrase again.
	args := []string{"open", "--key-file=-", "--disable-keyring", "--allow-discards", d.path, d.mapping()}
	if d.ReadOnly {
		args = append(args, "--readonly")
	}
	return cryptsetup(passphrase, args...)
}

// cryptsetup runs the program with the passphrase on its standard input.
func cryptsetup(passphrase string, args ...string) error {
	cmd := exec.Command("cryptsetup", args...)
	cmd.Stdin = strings.NewReader(passphrase)
	cmd.Env = append(os.Environ(), "DM_DISABLE_UDEV=1") // in a container, the host's udev never answers
	out, err := cmd.CombinedOutput()
	const wrongPassphrase = 2
	switch {
	case err == nil:
		return nil
	case cmd.ProcessState.ExitCode() == wrongPassphrase && passphrase != "":
		return status.Errorf(codes.PermissionDenied, "cryptsetup %s: %s", args[0], bytes.TrimSpace(out))
	}
	return status.Errorf(codes.Internal, "cryptsetup %s: %v: %s", args[0], err, bytes.TrimSpace(out))
}
