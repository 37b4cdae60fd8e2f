// Package iscsitest runs libiscsi's conformance suite against an iSCSI share, and against a plain target for comparison.
// Only tests import it, and they call it in a guest of package guesttest.
package iscsitest

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Initiators are the names with which the suite logs in. The share must admit both.
var Initiators = []string{"iqn.2026-01.test.suite:one", "iqn.2026-01.test.suite:two"}

// URL returns the address of a target's disk as libiscsi spells it. The target must need no secret.
func URL(portal netip.AddrPort, target string) string {
	return fmt.Sprintf("iscsi://%s/%s/0", portal, target)
}

// PlainTarget exports a loop device with LIO at an address that this machine has, and returns the disk's URL.
// Apart from discard, the target has LIO's defaults. It lasts as long as the machine.
func PlainTarget(t *testing.T, portal netip.AddrPort, sizeBytes int64, blockSize int) string {
	t.Helper()
	script, target := PlainTargetScript(portal, sizeBytes, blockSize)
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("make a plain target: %v\n%s", err, out)
	}
	return URL(portal, target)
}

// PlainTargetScript returns the script of PlainTarget, for `sh -e`, and the name of its target.
func PlainTargetScript(portal netip.AddrPort, sizeBytes int64, blockSize int) (script, target string) {
	name := fmt.Sprint("plain", portal.Port())
	target = "iqn.2026-01.test.suite:" + name
	script = fmt.Sprintf(`modprobe -a loop target_core_iblock iscsi_target_mod
		mountpoint -q /sys/kernel/config || mount -t configfs configfs /sys/kernel/config
		cd /sys/kernel/config/target
		mkdir -p "$(cat dbroot)/pr"
		truncate -s %[3]d /dev/shm/%[1]s
		store=$PWD/core/iblock_0/%[1]s group=$PWD/iscsi/%[2]s/tpgt_1
		mkdir -p $store $group/lun/lun_0
		echo udev_path=$(losetup --find --show --sector-size %[4]d /dev/shm/%[1]s) >$store/control
		echo 1 >$store/enable
		echo %[7]d >$store/wwn/vpd_unit_serial
		echo 1 >$store/attrib/emulate_tpu
		echo 1 >$store/attrib/emulate_tpws
		ln -s $store $group/lun/lun_0/store
		for initiator in %[5]s; do
			mkdir -p $group/acls/$initiator/lun_0
			ln -s $group/lun/lun_0 $group/acls/$initiator/lun_0/lun
		done
		echo 0 >$group/attrib/authentication
		mkdir "$group/np/%[6]s"
		echo 1 >$group/enable`, name, target, sizeBytes, blockSize, strings.Join(Initiators, " "), portal, portal.Port())
	return script, target
}

// Compare runs the suite's tests that match the pattern, such as "SCSI" or "ALL", on both disks, which it overwrites.
// It fails for each test that passes on the plain target but not on the share.
func Compare(t *testing.T, pattern, shareURL, plainURL string) {
	t.Helper()
	// The two run at the same time, because the suite mostly waits.
	shareResults := start(t, pattern, shareURL)
	plainResults := start(t, pattern, plainURL)
	share := shareResults()
	plain := plainResults()
	for name, plainFailure := range plain {
		if failure, ran := share[name]; plainFailure == "" && (!ran || failure != "") {
			t.Errorf("%s passes on the plain target, but not on the share: %s", name, failure)
		}
	}
	t.Logf("%s: of %d tests, %d fail on the share, and %d on the plain target", pattern, len(plain), failures(share), failures(plain))
}

func failures(results map[string]string) (count int) {
	for _, failure := range results {
		if failure != "" {
			count++
		}
	}
	return count
}

// report is CUnit's file of results.
type report struct {
	Suites []struct {
		Name   string   `xml:"SUITE_NAME"`
		Passed []string `xml:"CUNIT_RUN_TEST_RECORD>CUNIT_RUN_TEST_SUCCESS>TEST_NAME"`
		Failed []struct {
			Name      string `xml:"TEST_NAME"`
			Condition string `xml:"CONDITION"`
		} `xml:"CUNIT_RUN_TEST_RECORD>CUNIT_RUN_TEST_FAILURE"`
	} `xml:"CUNIT_RESULT_LISTING>CUNIT_RUN_SUITE>CUNIT_RUN_SUITE_SUCCESS"`
}

// start starts the suite. The function that it returns waits for the results.
func start(t *testing.T, pattern, url string) func() map[string]string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "iscsi-test-cu", "--dataloss", "--xml", "--test", pattern, "-i", Initiators[0], "-I", Initiators[1], url)
	cmd.Dir = t.TempDir()
	var output bytes.Buffer
	cmd.Stdout = &output
	cmd.Stderr = &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return func() map[string]string {
		t.Helper()
		exit := cmd.Wait() // the exit status is not 0 if a test fails
		results, err := readResults(cmd.Dir)
		if err != nil || len(results) == failures(results) {
			t.Fatalf("no test of %s has passed on %s: %v, %v\n%s", pattern, url, exit, err, output.Bytes()[max(0, output.Len()-2000):])
		}
		return results
	}
}

// readResults returns for each test the condition that has failed, or "".
func readResults(dir string) (map[string]string, error) {
	var r report
	text, err := os.ReadFile(filepath.Join(dir, "CUnitAutomated-Results.xml"))
	if err == nil {
		err = xml.Unmarshal(text, &r)
	}
	results := map[string]string{}
	for _, suite := range r.Suites {
		prefix := strings.TrimSpace(suite.Name) + "."
		for _, name := range suite.Passed {
			results[prefix+strings.TrimSpace(name)] = ""
		}
		for _, failed := range suite.Failed {
			results[prefix+strings.TrimSpace(failed.Name)] = "failed: " + strings.TrimSpace(failed.Condition)
		}
	}
	return results, err
}
