package main

import (
	"testing"
	"time"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/gomega"
)

// TestSanity runs the whole of csi-sanity with file systems, and its node tests again with raw block volumes.
func TestSanity(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long; `make gate` runs it")
	}
	if ranIsolated(t) {
		return
	}
	r := startRig(t, "abc", time.Minute)
	m := r.boot(1)
	controller, node := r.startController("c", "--purge"), m.startNode(r, "b", "node1")
	mkdir := func(path string) (string, error) { return path, errOf(m.call("Mkdir", path)) }
	remove := func(path string) error { return errOf(m.call("Remove", path)) }
	for _, kind := range []string{"mount", "block"} {
		config := sanity.NewTestConfig()
		config.Address, config.ControllerAddress = "unix://"+node.socket, "unix://"+controller.socket
		config.TargetPath, config.StagingPath = "/run/pods", "/run/staging"
		config.CreateTargetDir, config.CreateStagingDir, config.RemoveTargetPath, config.RemoveStagingPath = mkdir, mkdir, remove, remove
		config.CheckPath = func(path string) (sanity.PathKind, error) {
			kind, err := m.call("Kind", path)
			return sanity.PathKind(kind), err
		}
		config.TestVolumeAccessType, config.TestVolumeSize, config.TestVolumeExpandSize = kind, 16*mib, 32*mib
		config.TestVolumeMutableParameters, config.IdempotentCount = map[string]string{"heal_after": "2h"}, 3
		ginkgo.Describe(kind, func() { t.Cleanup(sanity.GinkgoTest(&config).Finalize) })
	}
	suite, reporter := ginkgo.GinkgoConfiguration()
	suite.FocusStrings, suite.FailOnEmpty, reporter.NoColor = []string{"mount ", "block Node Service"}, true, true
	gomega.RegisterFailHandler(ginkgo.Fail)
	ginkgo.RunSpecs(t, "csi-sanity", suite, reporter)
	m.wantNoDevices(t)
}
