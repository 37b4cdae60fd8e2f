package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
	"github.com/container-storage-interface/spec/lib/go/csi"
)

var rewrite = flag.Bool("rewrite", false, "rewrite testdata/claims.yaml")

// kubernetes is a fake API server. It lists objects in JSON, one on a page.
type kubernetes struct {
	mu      sync.Mutex
	objects map[string][]string // by the last word of their path
}

func (k *kubernetes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	k.mu.Lock()
	defer k.mu.Unlock()
	list, next := k.objects[path.Base(r.URL.Path)], ""
	at, _ := strconv.Atoi(r.FormValue("continue"))
	if at+1 < len(list) {
		next = strconv.Itoa(at + 1)
	}
	fmt.Fprintf(w, `{"metadata": {"continue": %q}, "items": [%s]}`, next, strings.Join(list[min(at, len(list)):min(at+1, len(list))], ""))
}

// bind adds a PersistentVolume as the provisioner does, and its claim unless request is "". spec and more continue its spec and csi.
func (k *kubernetes) bind(pv, id, claim, request, spec, more string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	namespace, name, _ := strings.Cut(claim, "/")
	ref := fmt.Sprintf(`{"namespace": %q, "name": %q, "uid": "uid-%s"}`, namespace, name, pv)
	k.objects["persistentvolumes"] = append(k.objects["persistentvolumes"], fmt.Sprintf(`{"metadata": {"name": %q, "annotations": {%q: %[3]q}},
		"spec": {"claimRef": %[4]s, %s, "csi": {"driver": %[3]q, "volumeHandle": %[6]q %s}}}`, pv, provisionedBy, driverName, ref, spec, id, more))
	if request != "" {
		k.objects["persistentvolumeclaims"] = append(k.objects["persistentvolumeclaims"], fmt.Sprintf(`{"metadata": %s, "spec": {%s, "resources": {"requests": {"storage": %q}}}}`,
			ref, regexp.MustCompile(`"accessModes": \["\w+"`).FindString(spec)+"]", request))
	}
}

// startRecorder starts a controller that records the claims of a new, empty Kubernetes.
func (r *rig) startRecorder() (*driver, *kubernetes) {
	k := &kubernetes{objects: map[string][]string{}}
	server := httptest.NewTLSServer(k)
	r.t.Cleanup(server.Close)
	account := r.t.TempDir()
	for name, content := range map[string][]byte{"namespace": []byte("storage"), "token": []byte("secret"),
		"ca.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})} {
		check(r.t, os.WriteFile(filepath.Join(account, name), content, 0o600))
	}
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	r.driverEnv = []string{kubeapi.AccountVariable + "=" + account, "KUBERNETES_SERVICE_HOST=" + host, "KUBERNETES_SERVICE_PORT=" + port}
	return r.startController("a", "--record-claims"), k
}

// newArchive returns the table of a new, encrypted archive, and its URL.
func newArchive(t *testing.T) (table, url string) {
	key := filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(key, bytes.Repeat([]byte("5a"), 32), 0o600))
	url = "file://" + t.TempDir()
	return fmt.Sprintf("[archive]\nurl = %q\nkey = %q\nevery = \"1s\"\n", url, key), url
}

func startSite(t *testing.T, cluster, archive string) *rig {
	return (&rig{t: t, cluster: cluster, tables: archive}).start("", "abc", patience)
}

// run types a command of the driver, wants an exit status, and returns its two outputs.
func (r *rig) run(status int, args ...string) (out, remarks string) {
	r.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(r.t.Context(), must(os.Executable())(r.t), args...)
	cmd.Env = append(os.Environ(), driverVariable+"=1", "BLOCKREPL_CSI_ADMIN=unix:/nowhere,unix:"+r.path("b.admin"), "PATH=") // it runs no other program
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != status {
		r.t.Fatalf("%q: got %v, want exit status %d:\n%s", args, err, status, &stderr)
	}
	return stdout.String(), stderr.String()
}

// awaitArchived waits until each volume has a record, and the archive has all of it.
func (r *rig) awaitArchived() {
	r.t.Helper()
	await(r.t, "all claims are recorded", func() error {
		list, err := r.admin.Volumes(r.t.Context())
		for _, v := range list.Volumes {
			if v.Claim == "" {
				return fmt.Errorf("%s has no record", v.Name)
			}
		}
		return err
	})
	for _, v := range must(r.admin.Volumes(r.t.Context()))(r.t).Volumes {
		if out, err := exec.Command(must(program())(r.t), "backup", "wait", v.Name, "--timeout", patience.String(), "--admin", "unix:"+r.path(v.Master+".admin")).CombinedOutput(); err != nil {
			r.t.Fatalf("backup wait %s: %v: %s", v.Name, err, out)
		}
	}
}

// named replaces the ids of the cluster's volumes in a text by their names.
func (r *rig) named(text string) string {
	for _, v := range must(r.admin.Volumes(r.t.Context()))(r.t).Volumes {
		text = strings.ReplaceAll(text, v.UUID, "id-of-"+v.Name)
	}
	return text
}

const plainSpec = `"storageClassName": "blockrepl", "accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem", "persistentVolumeReclaimPolicy": "Delete"`

// fill gives a cluster a claim of each kind, and returns those with data once they are archived.
func (r *rig) fill() (written []*claim) {
	d, k := r.startRecorder()
	db, secret := d.create(claim{name: "pvc-db"}), d.create(claim{name: "pvc-secret", mib: 320, fs: "xfs", parameters: map[string]string{encryptionKey: luks}})
	shared, gone := d.create(claim{name: "pvc-shared", fs: raw, mode: many}), d.create(claim{name: "pvc-gone"})
	own := must(r.admin.Create(r.t.Context(), "vol0", client.CreateRequest{SizeBytes: 8*mib + 512}))(r.t)
	must(d.ControllerExpandVolume(d.ctx(), &csi.ControllerExpandVolumeRequest{VolumeId: db.VolumeId, CapacityRange: &csi.CapacityRange{RequiredBytes: 20e6}}))(r.t)
	k.bind(db.name, db.VolumeId, "shop/db", "20M", plainSpec+`, "mountOptions": ["noatime", "commit=1"], "volumeAttributesClassName": "fast"`, `, "fsType": "ext4"`)
	k.bind(secret.name, secret.VolumeId, "shop/secret", "320Mi", strings.Replace(plainSpec, "blockrepl", "blockrepl-encrypted", 1),
		`, "fsType": "xfs", "volumeAttributes": {"encryption": "luks"}, "nodeStageSecretRef": {"namespace": "shop", "name": "blockrepl-luks"}`)
	k.bind(shared.name, shared.VolumeId, "2024/true", "16Mi", strings.NewReplacer("Once", "Many", "Filesystem", "Block", "Delete", "Retain").Replace(plainSpec), "")
	k.bind(gone.name, gone.VolumeId, "shop/db", "", plainSpec, `, "fsType": "ext4"`)
	k.bind("by-hand", own.UUID, "default/vol0", "1Mi", `"accessModes": ["ReadOnlyMany", "ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Retain"`, `, "readOnly": true`)
	written = []*claim{db, secret, gone}
	for _, c := range written {
		r.write(c, []byte("data of "+c.name))
	}
	must(d.grant(db, "a/node1"))(r.t) // the recorder does not wait for its minute then
	began := time.Now()
	r.awaitArchived()
	r.t.Log("recorded and archived after", time.Since(began))
	return written
}

// wantClaims checks the objects and the data of the claims from fill, and that a node can use the printed id.
func (r *rig) wantClaims(out, remarks string, written []*claim) {
	t, golden := r.t, "testdata/claims.yaml" // .ci/chart has an API server bind these
	t.Helper()
	got := strings.ReplaceAll(r.named(out), strconv.Quote(r.cluster), `"kubernetes"`)
	if *rewrite {
		check(t, os.WriteFile(golden, []byte(got), 0o644))
	}
	if want := string(must(os.ReadFile(golden))(t)); got != want {
		t.Fatalf("got these objects, want those of %s:\n%s\n%s", golden, got, remarks)
	}
	for _, want := range []string{"passphrase in the Secret shop/blockrepl-luks", "csi-pvc-gone gets only a released"} {
		if !strings.Contains(remarks, want) {
			t.Errorf("the remarks lack %q:\n%s", want, remarks)
		}
	}
	for _, c := range written {
		r.wantData(c, []byte("data of "+c.name))
	}
	d, _ := r.startRecorder()
	db := &claim{name: "pvc-db", Volume: &csi.Volume{VolumeId: handleIn(out)}}
	check(t, r.open(db, "a", must(d.grant(db, "a/node1"))(t))("written again"))
	r.wantData(db, []byte("written again"))
}

// handleIn returns the first volume's id in printed objects.
func handleIn(out string) string {
	_, rest, _ := strings.Cut(out, `volumeHandle: "`)
	id, _, _ := strings.Cut(rest, `"`)
	return id
}

func (r *rig) lose() {
	for _, p := range r.servers {
		p.kill()
	}
}

func TestClaimsComeBackFromTheArchive(t *testing.T) {
	t.Parallel()
	archive, _ := newArchive(t)
	first := startSite(t, "kubernetes", archive)
	written := first.fill()
	first.lose()

	second := startSite(t, "kubernetes", archive)
	if out, _ := second.run(0, "restore", "--all", "--dry-run"); out != "" {
		t.Errorf("a dry run prints %q", out)
	}
	if out, _ := second.run(0, "restore", "--all", "csi-pvc-db"); strings.Count(out, "volumeHandle") != 1 {
		t.Errorf("the restore of one volume prints:\n%s", out)
	}
	out, remarks := second.run(0, "restore", "--all")
	second.wantClaims(out, remarks, written)
	if again, _ := second.run(0, "restore", "--all"); again != out {
		t.Errorf("a repeated command prints:\n%s", again)
	}
	// A PersistentVolume of the lost cluster must not reach the restored volume.
	check(t, second.startController("b").delete(written[0]))
	second.wantData(written[0], []byte("written again"))

	// The records survive a second loss, although no Kubernetes has had these claims since the first.
	written = written[1:]
	second.awaitArchived()
	second.lose()
	third := startSite(t, "third", archive)
	out, remarks = third.run(0, "restore", "--all")
	third.wantClaims(out, remarks, written)
}

func TestClaimsComeBackFromAStandby(t *testing.T) {
	t.Parallel()
	archive, url := newArchive(t)
	first, second := startSite(t, "kubernetes", archive), startSite(t, "standby", archive)
	written := first.fill()
	must(second.admin.Follow(t.Context(), client.FollowRequest{URL: url}))(t)
	await(t, "the standbys are whole", func() error {
		s, err := second.admin.ClusterStatus(t.Context(), "")
		for _, v := range s.ClusterVolumes {
			if st := cmp.Or(v.Standby, &client.StandbyStatus{}); st.Time.IsZero() || st.LagSeconds > 0 || v.State != client.StateHealthy {
				return fmt.Errorf("%s is %s: %+v", v.Name, v.State, st)
			}
		}
		if len(s.ClusterVolumes) != 5 {
			return fmt.Errorf("got %d volumes: %v", len(s.ClusterVolumes), err)
		}
		return nil
	})
	if out, remarks := second.run(0, "claims"); out != "" || !strings.Contains(remarks, "csi-pvc-db is left out: it is a standby") {
		t.Errorf("before the activation: got %q and %q", out, remarks)
	}
	first.lose()
	dir := strings.TrimPrefix(url, "file://")
	check(t, os.Rename(dir, dir+"-lost")) // the site takes the store with it
	out, remarks := second.run(0, "activate", "--all")
	second.wantClaims(out, remarks, written)
}

func TestOneClaimIsRestoredBesideTheLivingOne(t *testing.T) {
	t.Parallel()
	archive, _ := newArchive(t)
	r := startSite(t, "test", archive)
	d, k := r.startRecorder()
	db := d.create(claim{name: "pvc-db"})
	k.bind(db.name, db.VolumeId, "shop/db", "16Mi", plainSpec, `, "volumeAttributes": {"encryption": "luks"}, "nodeStageSecretRef": {"namespace": "shop", "name": "key"}`)
	write := r.open(db, "a", must(d.grant(db, "a/node1"))(t))
	check(t, write("monday"))
	d.snapshot(db, "monday")
	check(t, write("midday"))
	r.awaitArchived()
	midday := time.Now().UTC().Format(time.RFC3339Nano)
	check(t, write("sunday"))
	r.awaitArchived()

	for want, args := range map[string][]string{"monday": {"--source=shop/db@csi-monday"}, "midday": {"--source", "shop/db", "--at", midday}, "sunday": {"--source", db.VolumeId}} {
		args = append([]string{"restore", "lab/" + want}, args...)
		out, _ := r.run(0, args...)
		v, _, err := cluster{r.admin}.find(t.Context(), handleIn(out))
		check(t, err)
		r.wantData(&claim{name: strings.TrimPrefix(v.Name, ownPrefix)}, []byte(want))
		for _, part := range []string{`metadata: {namespace: "lab", name: "` + want + `"}`, `encryption: "luks"`, `{namespace: "shop", name: "key"}`, `storage: "16Mi"`} {
			if !strings.Contains(out, part) || strings.Contains(out, db.name) || v.Label != "lab/"+want {
				t.Fatalf("%q yields the label %q, and these objects, which should have %s:\n%s", args, v.Label, part, out)
			}
		}
		if again, _ := r.run(0, args...); again != out {
			t.Errorf("repeated, %q prints:\n%s", args, again)
		}
	}
	check(t, write("living"))
	r.wantData(db, []byte("living"))

	// A repeated command leaves its volume alone although the source has changed, and a living claim gets no rival.
	r.awaitArchived()
	out, _ := r.run(0, "restore", "lab/sunday", "--source", db.VolumeId)
	v, _, err := cluster{r.admin}.find(t.Context(), handleIn(out))
	check(t, err)
	r.wantData(&claim{name: strings.TrimPrefix(v.Name, ownPrefix)}, []byte("sunday"))
	if out, _ := r.run(1, "restore", "shop/db", "--at", midday); out != "" {
		t.Errorf("a restore to a living claim prints %s", out)
	}

	// A copy that blockrepl itself makes is no rival for the claim.
	if out, err := exec.Command(must(program())(r.t), "backup", "restore", "old", "--source", db.VolumeId, "--admin", "unix:"+r.path("a.admin")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if out, remarks := r.run(0, "claims"); strings.Count(out, "volumeHandle") != 4 || !strings.Contains(remarks, "volume old is left out") {
		t.Errorf("got %s\n%s", out, remarks)
	}
	for status, args := range map[int][]string{1: {"restore", "lab/x", "--source", "shop/none"}, 2: {"restore", "Lab/x"}} {
		if out, _ := r.run(status, args...); out != "" {
			t.Errorf("%q prints %s", args, out)
		}
	}
}

func TestSizesAreSpelledAsInKubernetes(t *testing.T) {
	for bytes, want := range map[int64]string{512: "512", 100 << 20: "100Mi", 1 << 30: "1Gi", 1536 << 20: "1536Mi", 2 << 40: "2Ti"} {
		if got := quantity(bytes); got != want {
			t.Errorf("%d bytes are %s, want %s", bytes, got, want)
		}
	}
}

func TestRecordOfVersion1StaysReadable(t *testing.T) {
	note := strings.TrimSpace(string(must(os.ReadFile("testdata/record-1.txt"))(t)))
	want := record{PV: "by-hand", Volume: "vol0", Namespace: "shop", Claim: "db", Released: true, Class: "c", AttributesClass: "a", Request: "1G",
		Modes: "ReadWriteOnce,ReadOnlyMany", ClaimModes: "ReadWriteOnce", Block: true, ReadOnly: true, FS: "xfs", MountOptions: "commit=1",
		Encryption: luks, SecretNamespace: "keys", SecretName: "luks", Deletes: true}
	if got := must(parseRecord("claim=%1B%0A&"+note, "vol0"))(t); got.Claim != `\x1b\n` {
		t.Errorf("a claim with control characters is read as %q", got.Claim)
	}
	if got := must(parseRecord(note+"&later=1", "vol0"))(t); *got != want || got.String() != note {
		t.Errorf("got %+v, which is stored as %s", got, got)
	}
	for text, want := range map[string]string{strings.Replace(note, "&v=1", "&v=2", 1): "newer image", "v=1": "malformed", note + "&%": "malformed", note + "x": `volume "vol0x"`} {
		if _, err := parseRecord(text, "vol0"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

// Bug: a restored claim had the default lease.
func TestRecordKeepsTheLeaseOfAClaim(t *testing.T) {
	note := strings.TrimSpace(string(must(os.ReadFile("testdata/record-1-lease.txt"))(t)))
	pv := &persistentVolume{Metadata: kubeapi.Metadata{Name: "by-hand"}}
	pv.Spec.AccessModes = []string{"ReadWriteMany"}
	pv.Spec.CSI.VolumeAttributes = map[string]string{encryptionKey: luks, leaseKey: "30s"}
	if got := recordOf("vol0", pv, nil).String(); got != note {
		t.Errorf("got the record %s, want %s", got, note)
	}
	var out strings.Builder
	check(t, printObjects(&out, "c", []recordedVolume{{must(parseRecord(note, "vol0"))(t), &client.ClusterVolume{SizeBytes: mib}}}))
	check(t, wantText(out.String(), `volumeAttributes: { encryption: "luks", lease: "30s" }`))
}

func TestCutRecordOfAPodsClaimStaysReadable(t *testing.T) {
	note := strings.TrimSpace(string(must(os.ReadFile("testdata/record-1-cut.txt"))(t)))
	want := record{PV: "by-hand", Volume: "vol0", Namespace: "shop", Claim: "web-0-scratch", Ephemeral: true, Cut: true}
	if got := must(parseRecord(note, "vol0"))(t); *got != want || got.String() != note {
		t.Errorf("got %+v, which is stored as %s", got, got)
	}
}

func TestClaimsThatCannotBePrintedAreErrors(t *testing.T) {
	s, notes := new(clusterState), map[string]string{}
	for i, pv := range []string{"fine", "rival1", "rival2", "unrecorded", "away", "filling.partial"} {
		v := client.ClusterVolume{Name: ownPrefix + pv, UUID: fmt.Sprintf("%08d-0000-0000-0000-000000000000", i), State: client.StateHealthy}
		if pv == "away" {
			v.State = client.StateUnreachable
		}
		if pv != "unrecorded" {
			notes[v.UUID] = (&record{PV: pv, Volume: v.Name, Namespace: "shop", Claim: strings.TrimRight(pv, "12"), Modes: "ReadWriteOnce"}).String()
		}
		s.ClusterVolumes = append(s.ClusterVolumes, v)
	}
	for _, c := range []struct{ pattern, chosen, problems string }{
		{"*", "fine", `(?s)^volume csi-unrecorded .*\nvolume csi-away is unreachable.*\nthe Kubernetes claim shop/rival .* csi-rival1 and csi-rival2 [^\n]*$`},
		{"csi-rival2", "rival2", "^<nil>$"},
		{"shop/f*", "fine", "^<nil>$"},
		{"lab/*", "", "matches no volume"},
	} {
		list, _, err := chooseClaims(s, notes, []string{c.pattern})
		chosen := ""
		for _, x := range list {
			chosen += x.PV
		}
		if chosen != c.chosen || !regexp.MustCompile(c.problems).MatchString(fmt.Sprint(err)) {
			t.Errorf("%s: got %q and %v, want %q and %s", c.pattern, chosen, err, c.chosen, c.problems)
		}
	}
}

func TestVolumeThatCannotBePrintedIsStillARival(t *testing.T) {
	note := func(pv string) string {
		return (&record{PV: pv, Namespace: "shop", Claim: "db", Modes: "ReadWriteOnce"}).String()
	}
	for _, c := range []struct {
		name, archived  string
		state           client.VolumeState
		chosen, problem string
	}{
		{"csi-old.partial", "old", client.StateHealthy, "", "csi-old.partial and csi-new have had it"},
		{"csi-old", "old", client.StateUnreachable, "", "csi-old and csi-new have had it"},
		{"csi-old", "other", client.StateUnreachable, "new", "may have had a Kubernetes claim that matches"},
	} {
		s := new(clusterState)
		s.ClusterVolumes = []client.ClusterVolume{{Name: c.name, UUID: "00000000" + uuidTail, State: c.state}, {Name: "csi-new", UUID: "00000001" + uuidTail, State: client.StateHealthy}}
		notes := map[string]string{"00000001" + uuidTail: note("new")}
		addArchivedNotes(s, notes, func() []client.ArchiveVolume {
			return []client.ArchiveVolume{{Volume: volumeName(c.archived), UUID: "archived", Claim: note(c.archived)}}
		}, func(string) string { return "archived" })
		list, _, err := chooseClaims(s, notes, []string{"shop/db"})
		chosen := ""
		for _, x := range list {
			chosen += x.PV
		}
		if chosen != c.chosen || !strings.Contains(fmt.Sprint(err), c.problem) {
			t.Errorf("%+v: got %q and %v", c, chosen, err)
		}
	}
}

const uuidTail = "-0000-0000-0000-000000000000"

func TestEphemeralAndOverlongClaimsAreLeftOut(t *testing.T) {
	long := strings.Repeat("x", 253)
	for _, c := range []struct{ pv, claim, owner, mount, remark, problem string }{
		{pv: "pv", claim: "data-db-0", owner: "db-0"},
		{pv: "pv", claim: "job-scratch", owner: "job", remark: "ephemeral volume of a pod"},
		{pv: "pv", claim: "db", mount: long + long, problem: "would exceed 512 bytes"},
		{pv: long, claim: long, problem: "would exceed 512 bytes"},
	} {
		v := client.ClusterVolume{Name: volumeName(c.pv), UUID: "00000000" + uuidTail, State: client.StateHealthy}
		pvs, claims := make([]persistentVolume, 1), make([]volumeClaim, 1)
		check(t, json.Unmarshal(fmt.Appendf(nil, `{"metadata": {"name": %q}, "spec": {"claimRef": {"namespace": "shop", "name": %q, "uid": "u"}, "mountOptions": [%q], %s,
			"csi": {"driver": %q, "volumeHandle": %q}}}`, c.pv, c.claim, c.mount, plainSpec, driverName, v.UUID), &pvs[0]))
		check(t, json.Unmarshal(fmt.Appendf(nil, `{"metadata": {"uid": "u", "ownerReferences": [{"kind": "Pod", "name": %q}]}}`, c.owner), &claims[0]))
		note := changedRecords([]client.VolumeLine{{Name: v.Name, UUID: v.UUID}}, pvs, claims)[0].Claim
		if !roster.ValidClaim(note) {
			t.Errorf("%.20s: the servers would refuse the note, and keep the older one", c.claim)
		}
		s := new(clusterState)
		s.ClusterVolumes = []client.ClusterVolume{v}
		list, remarks, err := chooseClaims(s, map[string]string{v.UUID: note}, nil)
		if (len(list) == 1) != (c.remark+c.problem == "") || !strings.Contains(fmt.Sprint(remarks), c.remark) || !strings.Contains(fmt.Sprint(err), cmp.Or(c.problem, "<nil>")) {
			t.Errorf("%.20s: got %d claims, %q and %v", c.claim, len(list), remarks, err)
		}
	}
}

func TestServersAreAskedAboutTheVolumesOfAClaim(t *testing.T) {
	volume := func(pv, claim string, released bool) client.ArchiveVolume {
		return client.ArchiveVolume{UUID: pv, Volume: volumeName(pv), Claim: (&record{PV: pv, Namespace: "shop", Claim: claim, Modes: "ReadWriteOnce", Released: released}).String()}
	}
	list := []client.ArchiveVolume{volume("old", "db", true), volume("new", "db", false), volume("deleted", "web", true),
		{UUID: "unrecorded", Volume: "csi-young", Label: "shop/young"}, {UUID: "unfinished", Volume: "target", Label: "shop/web"}}
	for _, c := range []struct{ source, at, want string }{
		{"shop/db", "", "[new]"},
		{"shop/db", "monday", "[new]"},
		{"shop/db", "-1h", "[old new][new]"},
		{"shop/web", "", "[deleted]"},
		{"shop/young", "", "[unrecorded]"},
		{"csi-old", "", "csi-old[]"},
	} {
		got := ""
		for _, q := range resolveRequests(list, c.source, c.at, "target") {
			got += q.Name + fmt.Sprint(q.Among)
		}
		if got != c.want {
			t.Errorf("%s at %q: got %s, want %s", c.source, c.at, got, c.want)
		}
	}
}

func TestCommandsTakeTheFlagsOfRelease040InAnyOrder(t *testing.T) {
	f := must(parseCommand("restore", strings.Fields("shop/* --all --at -1h lab/* --archive=file:///a --key /k --copies 2 --tags a --tags b --shared --on-degraded suspend --timeout 2d --dry-run=true")))(t)
	got := fmt.Sprint(f.args, f.all, f.at, []string{f.archive.URL, f.archive.Key}, f.options.Values.Words(), f.timeout, f.dryRun)
	if want := "[shop/* lab/*] true-1h[file:///a /k] [copies=2 on_degraded=suspend tags=a,b shared=yes] 48h0m0s true"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, line := range []string{"restore --all --copies many", "restore --at a --at b", "restore --copies 1 --copies 2", "restore --at=", "restore --ignore-archive", "activate --at -1h", "claims --all"} {
		words := strings.Fields(line)
		if _, err := parseCommand(words[0], words[1:]); exitStatus(err) != 2 {
			t.Errorf("%s: got %v, want wrong usage", line, err)
		}
	}
}
