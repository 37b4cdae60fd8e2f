package sharespec

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const nodeKey = "0123456789abcdef"

func TestMachineNameProvesOneNodeToOneShare(t *testing.T) {
	// Nodes and gateways of different releases must agree on this name.
	const want = "worker1#bGjHsH__IHfnbbHkKRhTNg"
	if got := MachineName(nodeKey, "worker1"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if node, ok := ProvenNode(nodeKey, want); !ok || node != "worker1" {
		t.Errorf("got %q and %t, want worker1", node, ok)
	}
	for _, wrong := range [][2]string{
		{nodeKey, "worker1"}, {nodeKey, "worker1#"}, {nodeKey, strings.Replace(want, "1", "2", 1)},
		{nodeKey + "0", want}, {"", MachineName("", "worker1")},
	} {
		if _, ok := ProvenNode(wrong[0], wrong[1]); ok {
			t.Errorf("%q is accepted with the key %q", wrong[1], wrong[0])
		}
	}
	if longest := MachineName(nodeKey, strings.Repeat("n", NodeNameMax)); len(longest) > 64 {
		t.Errorf("%s is too long for a host name", longest)
	}
}

func TestShareOfNodesNeedsValidNamesAndAKey(t *testing.T) {
	spec := client.ShareSpec{Kind: client.ShareNFS, Port: 20500, Initiators: []string{"worker1"}, Encrypted: true}
	if err := Check(&spec); err != nil {
		t.Error(err)
	}
	for secret, valid := range map[client.ShareSecret]bool{{Password: nodeKey}: true, {}: false, {Password: "short"}: false, {User: "u", Password: nodeKey}: false} {
		if err := CheckSecretOf(&spec, secret); (err == nil) != valid {
			t.Errorf("%+v: got %v", secret, err)
		}
	}
	if FromArchive(&client.Share{ShareSpec: spec, Serial: strings.Repeat("0f", 16), Authenticated: true}) != nil {
		t.Error("the operator would be told to create the share of a claim")
	}
	if CheckContent(&spec, Content{}) != nil || CheckContent(&spec, Content{FileSystem: "ext4"}) == nil {
		t.Error("an encrypted share must accept unknown content, and refuse a plain file system")
	}
	for _, name := range []string{"", "a#b", "a b", strings.Repeat("n", NodeNameMax+1)} {
		spec.Initiators = []string{name}
		if Check(&spec) == nil {
			t.Errorf("the node %q is accepted", name)
		}
	}
}
