package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the records of Kubernetes claims that a cluster's volumes carry. Does: decides, without I/O, which of
// them become Kubernetes objects again, and renders those. Goes to: kubectl, through commands.go.

// recordedVolume is a volume, with the record of its claim, for which Kubernetes objects are printed.
type recordedVolume struct {
	*record
	volume *client.ClusterVolume
}

// chooseClaims returns the volumes whose Kubernetes objects are to be printed: all, or those whose name or claim
// matches a pattern. notes holds the volumes' encoded claim records by uuid. remarks names the volumes that need no
// objects, and err those whose objects cannot be printed.
func chooseClaims(s *clusterState, notes map[string]string, patterns []string) (chosen []recordedVolume, remarks []string, err error) {
	var problems []error
	if s.Incomplete != "" {
		problems = append(problems, errors.New(s.Incomplete))
	}
	holders := map[string][]string{}
	unmatched := slices.Clone(patterns)
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		r, err := parseRecord(notes[v.UUID], finalName(v))
		if r != nil && r.Cut {
			err = errCut
		}
		matches := func(pattern string) bool {
			return matchesName(pattern, v.Name) || r != nil && matchesName(pattern, r.claimName())
		}
		if len(patterns) > 0 && !slices.ContainsFunc(patterns, matches) {
			if r == nil && v.State == client.StateUnreachable && slices.ContainsFunc(patterns, func(p string) bool { return strings.Contains(p, "/") }) {
				problems = append(problems, fmt.Errorf("%s; the volume may have had a Kubernetes claim that matches", stateText(v)))
			}
			continue
		}
		unmatched = slices.DeleteFunc(unmatched, matches)
		if r != nil && r.bound() && v.Standby == nil { // count even a volume that cannot be printed, because it may hold the claim's data
			holders[r.claimName()] = append(holders[r.claimName()], v.Name)
		}
		switch {
		case v.State == client.StateUnreachable:
			problems = append(problems, errors.New(stateText(v)))
		case !claimable(v):
			remarks = append(remarks, fmt.Sprintf("volume %s is left out: it is not whole (only partly filled with data)", v.Name))
		case v.Standby != nil:
			remarks = append(remarks, fmt.Sprintf("volume %s is left out: it is a standby, or superseded; see `%v`", v.Name, finding.Run("status", v.Name)))
		case r != nil && r.Ephemeral:
			remarks = append(remarks, fmt.Sprintf("volume %s is left out: its Kubernetes claim %s was an ephemeral volume of a pod; once that pod is gone: %v",
				v.Name, r.claimName(), finding.Run("volume remove", v.Name)))
		case errors.Is(err, errNoRecord) && !ownVolume(v.Name, v.Project):
			remarks = append(remarks, fmt.Sprintf("volume %s is left out: %v", v.Name, err))
		case err != nil:
			problems = append(problems, fmt.Errorf("volume %s with the label %q is left out: %w; write its objects as in existing.yaml, with volumeHandle %s", v.Name, v.Label, err, v.UUID))
		default:
			chosen = append(chosen, recordedVolume{r, v})
		}
	}
	for _, pattern := range unmatched {
		problems = append(problems, fmt.Errorf("%q matches no volume and no Kubernetes claim; see `%v`", pattern, finding.Run("volume list")))
	}
	reported := map[string]bool{}
	chosen = slices.DeleteFunc(chosen, func(x recordedVolume) bool {
		rivals := holders[x.claimName()]
		contested := x.bound() && len(rivals) > 1
		if contested && !reported[x.claimName()] {
			reported[x.claimName()] = true
			problems = append(problems, fmt.Errorf("the Kubernetes claim %s is left out: the volumes %s have had it; to choose one: blockrepl-csi claims VOLUME", x.claimName(), strings.Join(rivals, " and ")))
		}
		return contested
	})
	return chosen, remarks, errors.Join(problems...)
}

// finalName returns the name that a volume has once it is restored or cloned.
func finalName(v *client.ClusterVolume) string {
	return strings.TrimSuffix(v.Name, client.PartialSuffix)
}

func matchesName(pattern, name string) bool {
	ok, _ := path.Match(pattern, name) // a malformed pattern matches nothing, which is reported
	return ok
}

// needs returns remarks on what the operator must know or create before a pod can use the volume.
func (x recordedVolume) needs() (remarks []string) {
	if x.Released {
		remarks = append(remarks, fmt.Sprintf("volume %s gets only a released PersistentVolume: its Kubernetes claim %s was deleted", x.volume.Name, x.claimName()))
	}
	if x.bound() && x.SecretName != "" {
		remarks = append(remarks, fmt.Sprintf("Kubernetes claim %s needs its passphrase in the Secret %s/%s", x.claimName(), x.SecretNamespace, x.SecretName))
	}
	return remarks
}

// objects is the template for a volume's PersistentVolume, namespace and claim. The PersistentVolume and the claim name
// each other, so that the claim cannot get a new, empty volume, and no other claim can get this volume. If the claim
// was deleted, a placeholder uid in claimRef keeps the PersistentVolume released.
var objects = template.Must(template.New("").Funcs(template.FuncMap{
	"quote": func(value any) (string, error) {
		text, err := json.Marshal(value)
		return string(text), err
	},
	"split": func(list string) []string { return strings.Split(list, ",") },
}).Parse(`---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: {{quote .R.PV}}
  {{- if .Deletes}}
  annotations: { ` + provisionedBy + `: ` + driverName + ` }
  {{- end}}
spec:
  {{- template "common" .}}
  accessModes: {{quote (split .R.Modes)}}
  capacity: {storage: {{quote .Size}}}
  persistentVolumeReclaimPolicy: {{if .Deletes}}Delete{{else}}Retain{{end}}
  {{- if .R.Claim}}
  claimRef: {namespace: {{quote .R.Namespace}}, name: {{quote .R.Claim}}{{if .R.Released}}, uid: deleted{{end}}}
  {{- end}}
  {{- with .R.MountOptions}}
  mountOptions: {{quote (split .)}}
  {{- end}}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: ` + clusterKey + `, operator: In, values: [{{quote .Cluster}}]}]}]}}
  csi:
    driver: ` + driverName + `
    volumeHandle: {{quote .UUID}}
    {{- with .R.FS}}
    fsType: {{quote .}}
    {{- end}}
    {{- if .R.ReadOnly}}
    readOnly: true
    {{- end}}
    {{- with .Attributes}}
    volumeAttributes: { {{.}} }
    {{- end}}
    {{- if .R.SecretName}}
    nodeStageSecretRef: {namespace: {{quote .R.SecretNamespace}}, name: {{quote .R.SecretName}}}
    {{- end}}
{{- if .Bound}}
{{- if .NewNamespace}}
---
apiVersion: v1
kind: Namespace
metadata: {name: {{quote .R.Namespace}}}
{{- end}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: {{quote .R.Namespace}}, name: {{quote .R.Claim}}}
spec:
  {{- template "common" .}}
  accessModes: {{quote (split (or .R.ClaimModes .R.Modes))}}
  resources: {requests: {storage: {{quote (or .R.Request .Size)}}}}
  volumeName: {{quote .R.PV}}
{{- end}}
{{define "common"}}
  storageClassName: {{quote .R.Class}}
  {{- with .R.AttributesClass}}
  volumeAttributesClassName: {{quote .}}
  {{- end}}
  volumeMode: {{if .R.Block}}Block{{else}}Filesystem{{end}}
{{- end}}`))

// quantity formats a size as Kubernetes does, such as "10Gi". Another spelling of the same size would conflict with an
// existing object when it is applied.
func quantity(bytes int64) string {
	unit := ""
	for _, larger := range []string{"Ki", "Mi", "Gi", "Ti", "Pi"} {
		if bytes == 0 || bytes%1024 != 0 {
			break
		}
		bytes = bytes / 1024
		unit = larger
	}
	return strconv.FormatInt(bytes, 10) + unit
}

// printObjects writes the PersistentVolumes, namespaces and claims as YAML.
func printObjects(w io.Writer, cluster string, list []recordedVolume) error {
	printed := map[string]bool{}
	for _, x := range list {
		size := quantity(x.volume.SizeBytes)
		// A released PersistentVolume always gets the policy Retain, because with Delete Kubernetes would delete its
		// volume at once.
		err := objects.Execute(w, map[string]any{"R": x.record, "UUID": x.volume.UUID, "Size": size, "Cluster": label(cluster),
			"Attributes": x.attributes(), "Bound": x.bound(), "Deletes": x.Deletes && !x.Released, "NewNamespace": !printed[x.Namespace]})
		if err != nil {
			return err
		}
		printed[x.Namespace] = printed[x.Namespace] || x.bound()
	}
	return nil
}

// attributes returns the content of the PersistentVolume's volumeAttributes in YAML, or "".
func (r *record) attributes() string {
	var pairs []string
	if r.Encryption != "" {
		pairs = append(pairs, fmt.Sprintf("%s: %q", encryptionKey, r.Encryption))
	}
	if r.Lease != "" {
		pairs = append(pairs, fmt.Sprintf("%s: %q", leaseKey, r.Lease))
	}
	return strings.Join(pairs, ", ")
}
