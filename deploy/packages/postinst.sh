#!/bin/sh
# After an installation or an upgrade. Debian says "configure" and the version that was there;
# RPM says 1, or 2 for an upgrade.
set -e
case $1 in
configure) upgrade=$2 ;;
1) upgrade= ;;
2) upgrade=yes ;;
*) exit 0 ;;
esac

if command -v systemd-sysusers >/dev/null; then
	systemd-sysusers blockrepl.conf
else
	grep -q '^blockrepl:' /etc/passwd || useradd --system --user-group --home-dir /var/lib/blockrepl --shell /usr/sbin/nologin blockrepl
	grep -q '^blockrepl-clients:' /etc/group || groupadd --system blockrepl-clients
fi

if [ -e /usr/local/bin/blockrepl ]; then
	echo "blockrepl: /usr/local/bin/blockrepl is there, too, and shells find that one first: remove it"
fi
for unit in blockrepl.service blockrepl-attach@.service; do
	if [ -f "/etc/systemd/system/$unit" ]; then
		echo "blockrepl: /etc/systemd/system/$unit hides the unit of this package: remove it, then: systemctl daemon-reload"
	fi
done

# The socket unit stops with the server only if nothing else wants it. Version 0.2.0 made this link.
units=/etc/systemd/system
if [ -L $units/sockets.target.wants/blockrepl.socket ] && [ -L $units/blockrepl.service.wants/blockrepl.socket ]; then
	if [ ! -L $units/multi-user.target.wants/blockrepl.service ]; then
		echo "blockrepl: the socket unit no longer starts by itself, so blockrepl.service is enabled instead"
		systemctl enable blockrepl.service
	fi
	rm -f $units/sockets.target.wants/blockrepl.socket
fi

idle() {
	if [ -e /etc/blockrepl/blockrepl.toml ]; then
		echo "blockrepl: nothing is started; to start this server: systemctl enable --now blockrepl"
	else
		echo "blockrepl: nothing is started yet; to make a cluster: blockrepl setup; to join one: blockrepl join"
	fi
}
if [ ! -d /run/systemd/system ]; then
	[ -n "$upgrade" ] || idle
	exit 0
fi
systemctl daemon-reload

# After a removal Debian names the version that was there, too. prerm.sh noted what ran then.
if [ -e /etc/blockrepl/.ran ]; then
	again=
	while read -r unit; do
		[ "$1" = configure ] || systemctl enable "$unit" # RPM disables what it removes
		systemctl -q is-enabled "$unit" || continue
		again="$again $unit"
		case $unit in
		blockrepl-attach@*) systemctl --no-block start "$unit" ;; # which lasts until a server answers
		*) systemctl start "$unit" || echo "blockrepl: $unit did not start again; see: journalctl -u blockrepl" ;;
		esac
	done </etc/blockrepl/.ran
	rm -f /etc/blockrepl/.ran
	if [ -n "$again" ]; then
		echo "blockrepl: what ran before the removal is started again:$again"
		exit 0
	fi
fi
if [ -z "$upgrade" ] || ! systemctl -q is-active blockrepl.service blockrepl.socket 'blockrepl-attach@*.service' blockrepl-docker.service blockrepl-shares.service; then
	idle
	exit 0
fi

# A server is restarted when all others are in sync, so that hosts may be upgraded one after the
# other without a pause, and at most one of them is away.
if systemctl -q is-active blockrepl.service; then
	tries=${BLOCKREPL_UPGRADE_TRIES:-60}
	until blockrepl status --ignore-archive >/dev/null 2>&1; do
		tries=$((tries - 1))
		if [ "$tries" -le 0 ]; then
			echo "blockrepl: not every volume is healthy, so the old version continues running; see: blockrepl status"
			echo "blockrepl: when they are healthy: systemctl restart blockrepl"
			break
		fi
		sleep 2
	done
	# Status 3: clients on this host depend on the running process.
	code=0
	why=$(blockrepl check --restart --config /etc/blockrepl/blockrepl.toml 2>&1) || code=$?
	if [ "$code" = 3 ]; then
		echo "$why"
		echo "blockrepl: the old version continues running; when those clients allow it: systemctl restart blockrepl"
	elif [ "$tries" -gt 0 ]; then
		systemctl try-restart blockrepl.service ||
			echo "blockrepl: the server did not start again; see: journalctl -u blockrepl"
	fi
fi
# Devices stay attached meanwhile. Without waiting: the start lasts until a server answers.
systemctl --no-block try-restart 'blockrepl-attach@*.service' blockrepl-docker.service || true
# A gateway hands its shares over first. This waits until it is back, so that it can take the shares
# of the host that is upgraded next.
systemctl try-restart blockrepl-shares.service ||
	echo "blockrepl: the gateway did not start again; see: journalctl -u blockrepl-shares"
