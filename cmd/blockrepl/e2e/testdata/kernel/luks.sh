# luks.sh - functions for TestRecipeEncryptionAtRest, whose server runs inside the machine, as the unit's user and
# with the configuration of setup. /fs/disk stands for the server's disk.
set -e
export DM_DISABLE_UDEV=1

# The usual hash of the passphrase takes long.
format() { printf secret | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 "$1" -; }
unlock() { printf secret | cryptsetup open --allow-discards "$1" "$2" -; }

prepare() {
	modprobe -a loop dm-crypt xfs
	mkdir -p /run/cryptsetup /fs/data
	truncate -s 900M /fs/disk
	losetup --find --show /fs/disk >/fs/loop
	install "$(readlink /usr/local/bin/blockrepl)" /fs/blockrepl
	blockrepl setup --dir /fs/etc --size 64MiB 127.0.0.1
	sed -i 's|/var/lib/blockrepl|/fs/data|; s|, "unix:.*"]|]|; s|^admin .*|admin = "127.0.0.1:10811"|' /fs/etc/blockrepl.toml
	chown -R 65534 /fs/etc/pki
}

start() {
	setpriv --reuid 65534 --regid disk --clear-groups --no-new-privs --bounding-set -all /fs/blockrepl serve --config /fs/etc/blockrepl.toml >>/fs/log 2>&1 &
	echo $! >/fs/pid
	await blockrepl status --admin 127.0.0.1:10811 vol0
}

attach() {
	rm -f /fs/attach.log # or the wait may read that of the last attach
	blockrepl attach /dev/nbd0 vol0 127.0.0.1:10809 >/fs/attach.log 2>&1 &
	echo $! >/fs/attach.pid
	await grep -q 'nbd0 is ' /fs/attach.log
}

gone() { ! grep -qs '^State:.[^Z]' "/proc/$1/status"; }
end() { kill "$(cat "$1")" && await gone "$(cat "$1")"; }

# await COMMAND... repeats it until it succeeds, for up to 100 seconds.
await() {
	last=$(($(date +%s) + 100))
	until "$@" >/fs/awaited 2>&1; do
		[ "$(date +%s)" -lt $last ] || { echo "in vain: $*"; cat /fs/awaited; return 1; }
		sleep 0.5
	done
}

# shows TEXT FILE succeeds if the file has the text.
shows() { tr -d "\\0" <"$2" | grep -aq "$1"; }
hides() { if shows "$@"; then echo "$2 shows $1"; return 1; fi; }
