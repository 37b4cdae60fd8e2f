# cluster.sh - starts and stops the parts of the lab. All of them run in the namespaces that run.sh has made.
#	10.77.0.1        control plane, S3, and the router to the Services
#	10.77.0.11-13    with SERVERS=hosts, the blockrepl servers a, b, c
#	10.77.0.101-109  node1 to node9: User-mode Linux with kubelet and containerd
#	10.96.0.0/16     the Services

# daemon NAME COMMAND...
daemon() {
	setsid "${@:2}" >>"$logs/$1.log" 2>&1 </dev/null &
	echo $! >"$state/$1.pid"
	disown
}

# signal SIGNAL NAME: a node is a group of processes.
signal() { kill "-$1" -- "-$(<"$state/$2.pid")"; }
ended() { ! signal 0 "$1" 2>/dev/null; }

address() { echo "10.77.0.10${1#node}"; }

network() {
	ip link set lo up
	ip link add br0 address 02:00:00:00:00:01 type bridge # or each new port may change it
	ip addr add 10.77.0.1/24 dev br0
	ip addr add 10.96.0.1/32 dev br0 # the Service `kubernetes`, which so works without kube-proxy
	ip link set br0 up
	ip route add 10.96.0.0/16 dev br0
	echo 1 >/proc/sys/net/ipv4/ip_forward
	echo 0 | tee /proc/sys/net/ipv4/conf/{all,br0}/send_redirects >/dev/null
	# With this setting, the bridge would drop the packets of a node whose Service leads back to that node.
	[ ! -e /proc/sys/net/bridge ] || echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables
}

# kubeconfig FILE USER GROUP
kubeconfig() {
	local token
	token=$(openssl rand -hex 16)
	echo "$token,$2,$2,$3" >>"$state/tokens"
	install -m 600 /dev/stdin "$state/$1" <<-END
		---
		{apiVersion: v1, kind: Config, current-context: lab, contexts: [{name: lab, context: {cluster: lab, user: lab}}],
		 clusters: [{name: lab, cluster: {server: "https://10.77.0.1", certificate-authority-data: $(base64 -w0 "$state/api.crt")}}],
		 users: [{name: lab, user: {token: "$token"}}]}
	END
}

api_server() {
	local n key=$state/api.key crt=$state/api.crt
	openssl req -x509 -newkey rsa:2048 -nodes -keyout "$key" -out "$crt" -subj /CN=lab -addext subjectAltName=IP:10.77.0.1,IP:10.96.0.1 2>/dev/null
	kubeconfig kubeconfig admin system:masters
	for n in node{1..9}; do kubeconfig "$n.kubeconfig" "system:node:$n" system:nodes; done
	daemon etcd etcd --data-dir "$state/etcd" --unsafe-no-fsync
	daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.77.0.1 --secure-port 443 \
		--tls-cert-file "$crt" --tls-private-key-file "$key" --token-auth-file "$state/tokens" --allow-privileged \
		--authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --service-cluster-ip-range 10.96.0.0/16 \
		--service-account-key-file "$key" --service-account-signing-key-file "$key" --service-account-issuer https://10.77.0.1 \
		--kubelet-preferred-address-types InternalIP
}

controllers() {
	local key=$state/api.key crt=$state/api.crt
	await 300 kubectl get --raw /readyz
	daemon controller-manager kube-controller-manager --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false \
		--root-ca-file "$crt" --service-account-private-key-file "$key" --flex-volume-plugin-dir "$state/flex"
	daemon scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false
	# The nodes' kernel cannot translate addresses, so kube-proxy runs on their router. It must leave this host's limits alone.
	daemon kube-proxy kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --masquerade-all --hostname-override router --bind-address 10.77.0.1 \
		--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --oom-score-adj 0
	kubectl apply --server-side -f "$cache/sidecars/crd" >/dev/null
	daemon snapshot-controller "$cache/sidecars/bin/snapshot-controller" --kubeconfig "$KUBECONFIG" --feature-gates CSIVolumeGroupSnapshot=true
}

# as SERVER COMMAND...: with that server's network and folders.
as='for d in etc var/lib run; do mkdir -p "$0/$d" /$d/blockrepl; mount --bind "$0/$d" /$d/blockrepl; done; exec "$@"'
as() { ip netns exec "$1" bash -ec "$as" "$state/$1" "${@:2}"; }

# host_servers NODE...: three servers, and these nodes as doors, as in docs/setup.md.
host_servers() {
	local s dir node n=10 ids=(d e f g)
	for dir in /etc /var/lib; do # a place for the servers' folders
		mkdir -p "/run/overlay$dir"/{upper,work}
		mount -t overlay -o "lowerdir=$dir,upperdir=/run/overlay$dir/upper,workdir=/run/overlay$dir/work" lab $dir
	done
	for s in a b c; do
		ip netns add $s
		ip link add "to-$s" type veth peer name eth0 netns $s
		ip link set "to-$s" master br0 up
		ip -n $s addr add "10.77.0.$((++n))/24" dev eth0
		ip -n $s link set eth0 up
		ip -n $s link set lo up
	done
	mkdir -p /run/systemd/system # so that `setup` writes what it does on a usual host
	id blockrepl >/dev/null 2>&1 || echo "blockrepl:x:990:990::/:/bin/false" >>/etc/passwd
	as a blockrepl setup --size 16MiB $(for node; do echo --door "$(address "$node")"; done) 10.77.0.1{1,2,3} >"$logs/setup.log"
	for s in b c; do as $s blockrepl setup --from - <"$state/a/etc/certs/server-$s.setup" >>"$logs/setup.log"; done
	for node; do cp "$state/a/etc/certs/server-${ids[${node#node} - 1]}.setup" "$state/$node.setup"; done
	cp "$cache/bin/blockrepl" "$repo"/deploy/systemd/{blockrepl.service,sysusers.conf} "$state"
	for s in a b c; do start_server $s; done
}

# door NODE: installs what our package does, and starts it.
door() {
	on "$1" "set -e; install /lab/blockrepl /usr/bin; cp /lab/blockrepl.service /etc/systemd/system; systemd-sysusers /lab/sysusers.conf
		blockrepl setup --from - </lab/$1.setup; sed -i '1i metrics_from = [\"0.0.0.0/0\"]' /etc/blockrepl/blockrepl.toml; systemctl enable --now blockrepl" >>"$logs/setup.log"
}

# stop_server SIGNAL WHERE: ends the server a, b or c, or that of a node, and keeps it down.
stop_server() {
	touch "$state/$2.down"
	case $servers-$2 in
	chart-*) # The agent's server ignores SIGTERM. Its parent is stopped, so it ends as a zombie.
		on "$2" "agent=\$(pidof blockrepl-agent) && kill -STOP \$agent && kill -${1/TERM/INT} \$(pgrep -P \$agent)"
		await 60 on "$2" 'pgrep --runstates Z -P $(pidof blockrepl-agent)'
		;;
	hosts-node*) on "$2" "[ $1 = TERM ] || systemctl kill -s $1 blockrepl; systemctl stop blockrepl" ;;
	*) signal "$1" "$2" ;;
	esac
}

# start_server WHERE
start_server() {
	case $servers-$1 in
	chart-*) on "$1" 'for agent in $(pidof blockrepl-agent); do kill -CONT $agent; done' ;;
	hosts-node*) on "$1" systemctl start blockrepl ;;
	*)
		[ ! -e "$state/$1.pid" ] || await 30 ended "$1"
		daemon "$1" ip netns exec "$1" bash -ec "$as" "$state/$1" blockrepl serve --config /etc/blockrepl/blockrepl.toml
		;;
	esac
	rm -f "$state/$1.down"
}

# cut_off WHERE, reconnect WHERE: a node, or the server a, b or c. A node's driver would not recover from a tap that is down.
cut_off() { touch "$state/$1.cut" && ip link set "to-$1" nomaster; }
reconnect() { ip link set "to-$1" master br0 && rm "$state/$1.cut"; }

# processor NODE: a node's processes wait for each other at each system call, which is slow across busy processors.
# node1 runs most pods, so it shares its processor with no other node.
processor() {
	local range all=() n=${1#node}
	for range in $(awk '/^Cpus_allowed_list/ { gsub(",", " ", $2); print $2 }' /proc/self/status); do all+=($(seq "${range%-*}" "${range#*-}")); done
	echo "${all[n == 1 || ${#all[@]} == 1 ? 0 : 1 + n % (${#all[@]} - 1)]}"
}

# power_on NODE: the kernel finds its loader from the folder where it starts; see .ci/kernel.
power_on() {
	daemon "$1" taskset -c "$(processor "$1")" env -C "$cache/kernel/new" LD_LIBRARY_PATH=lib/x86_64-linux-gnu bin/linux.uml seccomp=on mem=1600M \
		uml_dir="$state" umid="uml${1#node}" con=null con0=null,fd:1 "vec0:transport=tap,ifname=to-$1,depth=64,gro=1,mac=02:00:00:00:01:0${1#node}" \
		"ubd0=$state/$1.disk" root=/dev/ubda rw systemd.show_status=no "node=${1#node}" "state=$state"
	await 300 on "$1" true
	rm -f "$state/$1.off"
}

# power_off NODE: as by a power cut.
power_off() {
	touch "$state/$1.off"
	ended "$1" || signal KILL "$1"
	await 60 ended "$1"
}

# destroy NODE: with its disk, so that new_node can use the name again.
destroy() {
	power_off "$1"
	ip link delete "to-$1"
	rm "$state/$1".{off,disk}
}

# load NODE FILE: an image.
load() {
	local name=$1-${2##*/}
	ln -f "$2" "$cache/state/$name"
	on "$1" "ctr --connect-timeout 2m -n k8s.io images import /lab/$name >/dev/null" && rm "$state/$name"
}

# new_node NODE [OPTIONS OF kubelet]: the chart's nodes each have a zone of their own. The two drivers for control
# groups end pods at different stages of a shutdown, so node2 has systemd's and the others have cgroupfs.
new_node() {
	local options=${*:2}
	ip tuntap add "to-$1" mode tap
	ip link set "to-$1" master br0 up
	cp --sparse=always "$cache/disk" "$state/$1.disk"
	power_on "$1"
	[ "$cache/disk" -nt "$cache/images/blockrepl.tar" ] || load "$1" "$cache/images/blockrepl.tar"
	if [ "$servers" = hosts ]; then door "$1"; else options+=" --node-labels topology.kubernetes.io/zone=z${1#node}"; fi
	[ "$1" != node2 ] || on "$1" 'sed -i "/SystemdCgroup/s/false/true/" /etc/containerd/config.toml && systemctl restart containerd &&
		echo "cgroupDriver: systemd" >>/etc/kubernetes/kubelet.yaml'
	on "$1" "echo 'OPTIONS=$options' >/etc/default/kubelet; systemctl -q enable --now kubelet && sync"
	await 600 kubectl wait --for condition=Ready "node/$1"
}

# together FUNCTION ARGUMENT...: calls it with each, all at once.
together() {
	local argument job jobs=()
	for argument in "${@:2}"; do
		(set -e && "$1" "$argument") &
		jobs+=($!)
	done
	for job in "${jobs[@]}"; do wait "$job" || return; done
}

up() {
	network
	kubernetes
}

kubernetes() {
	local first=(node1 node2 node3)
	api_server
	[ "$servers" = chart ] || { first=(node1 node2) && host_servers "${first[@]}"; }
	together new_node "${first[@]}" &
	local booting=$!
	controllers
	wait $booting
}

# lose_cluster: with SERVERS=chart, destroys the nodes, their disks and the control plane, and starts empty ones. S3 stays.
lose_cluster() {
	local name
	for name in $(nodes); do destroy "$name"; done
	for name in kube-proxy snapshot-controller scheduler controller-manager apiserver etcd; do
		signal KILL $name
		await 60 ended $name
	done
	rm -rf "$state"/{etcd,tokens,name}
	kubernetes
}

# start_s3: unless it runs. It has the bucket backups.
start_s3() {
	mkdir -p "$state/s3/backups"
	[ -e "$state/s3.pid" ] || daemon s3 versitygw --quiet --access lab --secret lab-secret --port 10.77.0.1:9000 posix "$state/s3"
}

# marked down|cut|off: where a scenario has left that fault.
marked() { find "$state" -maxdepth 1 -name "*.$1" -printf '%f\n' | cut -d . -f 1; }

# mend ends all faults, so that the next scenario finds a whole cluster.
mend() {
	local where faults
	faults=$(marked cut && marked off && marked down)
	for where in $(marked cut); do reconnect "$where"; done
	for where in $(marked off); do power_off "$where" && power_on "$where"; done
	for where in $(marked down); do start_server "$where"; done
	[ -z "$faults" ] || await 600 whole
}

# update is for `run.sh update`. Servers on hosts keep their program.
update() {
	load_ours() { load "$1" "$cache/images/blockrepl.tar"; }
	together load_ours $(nodes) && install_chart &&
		kubectl -n kube-system delete pod --all --grace-period 3 >/dev/null && timed "the chart is ready" rolled_out
}
