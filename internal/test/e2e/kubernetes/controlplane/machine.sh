# machine.sh NAME DIR PROGRAMS ADDRESS: runs containerd and a kubelet until the standard input ends, and then
# removes all that they have made. It starts in the network and mount namespaces of a host, and needs cgroup v1.
set -euo pipefail
export name=$1 dir=$2 programs=$3 address=$4

# hierarchies prints the controllers of each hierarchy, and this process's cgroup in it.
hierarchies() { awk -F: '$2 != "" { print $2, $3 }' /proc/self/cgroup; }

mount_cgroups() {
	mount -t tmpfs none /sys/fs/cgroup
	hierarchies | while read -r controllers _; do
		mkdir "/sys/fs/cgroup/${controllers#name=}"
		mount -t cgroup -o "${controllers/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
	done
}

# init is process 1 of the machine. When it ends, so do all containers and mounts.
init() {
	mount --make-rshared / # among the machine's own mounts; unshare has made them private
	umount --recursive /sys/fs/cgroup
	mount_cgroups # now the machine's cgroups are the roots

	# containerd and the kubelet have fixed paths, some of which Docker uses too.
	for path in /run /var/lib /var/log; do
		mount -t tmpfs none $path
	done

	# The kubelet insists on settings that are global. It reads them from these files instead.
	for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
		kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
		file=$(mktemp -p /run)
		echo "${setting#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${setting%=*}"
	done

	containerd --config="$dir/containerd.toml" --log-level=warn &
	"$programs/kubelet" --config="$dir/kubelet.yaml" --kubeconfig="$dir/admin.kubeconfig" \
		--hostname-override=machine --node-ip="$address" &
	wait -n
}
export -f hierarchies mount_cgroups init

# These settings belong to the host's network. The route leads nowhere, but the addresses of services need one.
ip route add default dev eth0
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables

# The machine's cgroups are children of ours, so our limits hold for it.
mount_cgroups
mapfile -t cgroups < <(hierarchies | while read -r controllers own; do
	echo "/sys/fs/cgroup/${controllers#name=}${own%/}/$name"
done)

remove() {
	set +e
	trap '' PIPE # the test may be gone
	kill -KILL "${machine:-}" 2>/dev/null
	for cgroup in "${cgroups[@]}"; do
		for _ in {1..100}; do # a cgroup is busy until its processes have ended
			[ -d "$cgroup" ] || continue 2
			find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
		done
		echo "can't remove $cgroup"
		failed=1
	done
	[ -z "${failed:-}" ] || exit 1
}
trap remove EXIT

mkdir "${cgroups[@]}"
(
	for cgroup in "${cgroups[@]}"; do
		for file in cpuset.cpus cpuset.mems; do # they are empty at first
			[ ! -e "$cgroup/$file" ] || cat "$cgroup/../$file" >"$cgroup/$file"
		done
		echo $BASHPID >"$cgroup/cgroup.procs"
	done
	exec unshare --mount --pid --uts --ipc --cgroup --kill-child --mount-proc bash -euc init
) &
machine=$!
disown
cat >/dev/null
