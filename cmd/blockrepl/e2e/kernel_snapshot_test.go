package e2e

// mountSnapshots mounts snapshots of both volumes while they are in use, as in docs/volumes/snapshots.md. A file
// fsynced earlier must be there, which may require a replay of the file system's journal.
func (r *rig) mountSnapshots() {
	for _, v := range r.m.mounts {
		r.m.run("echo old >%[1]s/text && sync -f %[1]s/text", v.dir)
		wantExit(r.t, r.c.servers[0].command("snapshot", "create", v.volume+"@then"), 0)
		r.m.run("echo new >%[1]s/text && sync -f %[1]s/text", v.dir)

		options := "rw"
		if v.fs == "xfs" {
			options = "nouuid" // the volume is mounted, too
		}
		r.m.attach("nbd7", v.volume, "--at", "then", "--writable")
		r.m.run("mkdir -p /fs/then && mount -t %s -o %s /dev/nbd7 /fs/then", v.fs, options)
		if text := r.m.run("cat /fs/then/text %s/text && umount /fs/then", v.dir); text != "old\nnew\n" {
			r.t.Errorf("%s: the snapshot and the volume hold %q", v.fs, text)
		}
		r.m.endAttach("nbd7")
	}
}
