package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// generatedClientUser uses only what the generator has made of the document.
const generatedClientUser = `
import * as api from "./api.ts";
import { ok } from "@oazapfts/runtime";

api.defaults.baseUrl = process.argv[2];
const made = await ok(api.putVolumesByName("generated", { size_bytes: 1 << 20 }));
await ok(api.putVolumesSnapshotsBySnapshot("generated", "monday", {}, { uuid: made.uuid }));
const list = await ok(api.getVolumesSnapshots("generated"));
await ok(api.deleteVolumesByName("generated", { acceptLoss: true }));
const again = await api.patchVolumesByName("generated", { size_bytes: 2 << 20 });
console.log(list.snapshots?.map((s) => s.name).join(), again.status === 404 ? again.data.code : again.status);
`

// A generator from npm makes a client of the document that a server serves. The client passes the compiler's checks, and
// creates, snapshots and removes a volume.
func TestGeneratedClientManagesAVolume(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("downloads packages from npm; set BLOCKREPL_CAMPAIGN=1")
	}
	need(t, "node", "npm")
	s := startCluster(t, setup{size: "16MiB"}).servers[0]
	dir := t.TempDir()
	run := func(words ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), words[0], words[1:]...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", words, err, out)
		}
		return string(out)
	}
	for name, text := range map[string]string{"package.json": `{"type": "module"}`, "main.ts": "declare const process: { argv: string[] };" + generatedClientUser} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "oazapfts@7.5.0", "@oazapfts/runtime@1.2.0", "typescript@7.1.2")
	run("node", "--input-type=module", "-e", `import fs from "node:fs"; fs.writeFileSync("openapi.json", await (await fetch(process.argv[1])).text())`, "http://"+s.admin+"/v1/openapi.json")
	run("node_modules/.bin/oazapfts", "openapi.json", "api.ts")
	run("node_modules/.bin/tsc", "--strict", "--skipLibCheck", "--target", "es2022", "--module", "nodenext", "--rewriteRelativeImportExtensions", "main.ts")
	if got := strings.TrimSpace(run("node", "main.js", "http://"+s.admin)); got != "monday not-found" {
		t.Errorf("the client prints %q", got)
	}
}
