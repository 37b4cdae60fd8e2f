package sharespec

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The share of a Kubernetes claim admits nodes by their names, and not by their addresses. A Service may translate the
// address of a node, and most networks give the node's address to the connections of all its pods too.
//
// A node proves its name with the machine name that each NFS call carries (RFC 5531, appendix A). That machine name is
// NODE#PROOF, where PROOF is an HMAC of NODE under the share's secret. Like all NFS traffic it travels unencrypted.

const (
	// NodesMax is how many nodes a share can admit. The state of a share has room for the locks of that many clients.
	NodesMax = 400
	// NodeNameMax leaves room for the proof in the 64 bytes that Linux allows a host name.
	NodeNameMax    = 40
	ProofSeparator = "#"
	proofBytes     = 16
	nodeKeyMin     = 16
	nodeKeyMax     = 64
)

var nodeName = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// IsForNodes reports whether a share admits nodes by their names, as those of the CSI driver do.
func IsForNodes(s *client.Share) bool { return s.Port != 0 && s.Authenticated }

// MachineName returns the machine name by which a node proves its name. It is as secret as the key.
func MachineName(key, node string) string {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(node))
	return node + ProofSeparator + base64.RawURLEncoding.EncodeToString(mac.Sum(nil)[:proofBytes])
}

// ProvenNode returns the node whose name a machine name proves, or false if it proves none.
func ProvenNode(key, machineName string) (string, bool) {
	node, _, _ := strings.Cut(machineName, ProofSeparator)
	return node, key != "" && hmac.Equal([]byte(machineName), []byte(MachineName(key, node)))
}

func checkNodes(names []string) error {
	if len(names) > NodesMax {
		return fmt.Errorf("a share can admit at most %d nodes, and not %d", NodesMax, len(names))
	}
	for _, name := range names {
		if len(name) > NodeNameMax || !nodeName.MatchString(name) {
			return fmt.Errorf("node %.60q: want 1 to %d letters, digits, dots, dashes or underscores", name, NodeNameMax)
		}
	}
	return nil
}

// CheckSecretOf returns an error if a share with that spec cannot have the secret.
func CheckSecretOf(spec *client.ShareSpec, s client.ShareSecret) error {
	if spec.Port == 0 || len(spec.Initiators) == 0 && s.Password == "" {
		return CheckSecret(spec.Kind, s)
	}
	if s != (client.ShareSecret{Password: s.Password}) || len(s.Password) < nodeKeyMin || len(s.Password) > nodeKeyMax {
		return fmt.Errorf("a share that admits nodes by their names needs a secret that is only a password of %d to %d characters", nodeKeyMin, nodeKeyMax)
	}
	return nil
}
