package operation

import "github.com/blockrepl/blockrepl/blockrepl/client"

// AskAnAdmin is the advice for a sender who is limited to projects, and who can do nothing about a problem.
const AskAnAdmin = "ask an admin of the cluster"

// ForgetHolders hides who keeps a volume's expired backups, because that may be a volume of another project. st may be nil.
func ForgetHolders(st *client.ArchiveStatus) {
	if st != nil && st.Held != nil {
		st.Held = new(*st.Held)
		st.Held.Holds = []client.ArchiveHold{{Reason: "a reader, a snapshot or another volume needs them", Next: AskAnAdmin}}
	}
}
