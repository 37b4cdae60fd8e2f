# signal.sh - functions for TestKernelWriteSurvivesSignals, whose server runs inside the machine.
set -e

sysctl_set() { echo "$2" >"/proc/sys/net/$1"; }

# await COMMAND... repeats it until it succeeds; the test bounds the wait.
await() { until "$@" >/dev/null 2>&1; do sleep 0.2; done; }

serve() {
	blockrepl serve --cluster lab --id a --data /fs/a --nbd unix:/run/nbd.sock --nbd 127.0.0.1:10809 --admin unix:/run/admin.sock \
		--volume 'vol0 size=16MiB' >>/run/server.log 2>&1 &
	echo $! >/run/server.pid
	await blockrepl status --admin unix:/run/admin.sock
}

# attach DEVICE SERVER
attach() {
	: >/run/$1.log
	setpriv --bounding-set "$CAPS" blockrepl attach /dev/$1 vol0 $2 >>/run/$1.log 2>&1 &
	echo $! >/run/$1.pid
	await grep "$1 is vol0" /run/$1.log
}

# interrupt DEVICE succeeds if a write outlasts signals, and the death of its hung server. dd catches SIGUSR1.
interrupt() {
	head -c 8M /dev/urandom >/fs/data
	server=$(cat /run/server.pid)
	kill -STOP $server
	dd if=/fs/data of=/dev/$1 bs=8M oflag=direct 2>/run/dd.log &
	writer=$!
	await test /proc/$writer/fd/1 -ef /dev/$1
	for i in 1 2 3 4 5; do
		sleep 0.1
		kill -USR1 $writer
	done
	kill -9 $server
	await sh -c "! grep -qs '^State:.[^Z]' /proc/$server/status"
	serve
	wait $writer
	dd if=/dev/$1 bs=8M count=1 iflag=direct status=none | cmp - /fs/data
	tail -n 1 /run/dd.log
}
