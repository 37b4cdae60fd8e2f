package main

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

const (
	zoneLabel      = "topology.kubernetes.io/zone"
	tagsAnnotation = "blockrepl.github.io/tags"
	wordMax        = 32 // the maximum length of a label in a server's place (its host or zone)
)

// controlPlaneTaints lists the taints with which Kubernetes distributions keep workloads off their control plane nodes.
var controlPlaneTaints = []string{"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master", "node-role.kubernetes.io/etcd", "CriticalAddonsOnly"}

// node adds to a Node what it means for its server.
type node kubeapi.Node

// stores reports whether the node should hold copies of volumes. It should if it has all the given labels or, if no
// labels are given, if no taint reserves it for the control plane.
func (n *node) stores(labels map[string]string) bool {
	reserves := func(t kubeapi.Taint) bool {
		return slices.Contains(controlPlaneTaints, t.Key) && t.Effect != "PreferNoSchedule"
	}
	return n.hasLabels(labels) && (len(labels) > 0 || !slices.ContainsFunc(n.Spec.Taints, reserves))
}

func (n *node) hasLabels(labels map[string]string) bool {
	for key, want := range labels {
		if value, ok := n.Metadata.Labels[key]; !ok || value != want {
			return false
		}
	}
	return true
}

func (n *node) place() map[string]string {
	place := map[string]string{"host": placeLabel(n.Metadata.Name)}
	if zone := n.Metadata.Labels[zoneLabel]; zone != "" {
		place["zone"] = placeLabel(zone)
	}
	return place
}

func (n *node) tags() ([]string, error) {
	tags := parse.List(n.Metadata.Annotations[tagsAnnotation])
	if err := placement.CheckTags(tags); err != nil {
		return nil, fmt.Errorf("the annotation %s of node %s: %w", tagsAnnotation, n.Metadata.Name, err)
	}
	return tags, nil
}

// placeLabel shortens a Kubernetes name to at most wordMax characters, for use as a server's host or zone. A hash at the end
// keeps different names different.
func placeLabel(name string) string {
	if len(name) <= wordMax {
		return name
	}
	return name[:wordMax-9] + "-" + digest(name)[:8]
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// parseLabels reads pairs of the form KEY=VALUE.
func parseLabels(pairs []string) (map[string]string, error) {
	labels := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return nil, fmt.Errorf("label %q: want KEY=VALUE", pair)
		}
		labels[key] = value
	}
	return labels, nil
}
