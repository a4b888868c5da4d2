#!/bin/bash
# Usage: isolate.sh WORK COMMAND...
# Runs COMMAND in new network, mount, PID, IPC, UTS and cgroup namespaces, below a new child of the
# caller's cgroup, in the new directory WORK. There is no route out, /run is empty, and machine-wide
# sysctls are read-only. When COMMAND exits, or on SIGTERM, its processes, cgroups and WORK are
# removed. WORK/pid names a process in the namespaces. Exits 77 if it cannot isolate.
set -u
if [ "${1:-}" = --inside ]; then
  shift
  (
    set -e
    mount -t tmpfs tmpfs /run
    mount -t sysfs -o ro sysfs /sys
    grep -q ' /sys/fs/cgroup ' "$WORK/hierarchies" || mount -t tmpfs tmpfs /sys/fs/cgroup
    while read -r type at options; do
      mkdir -p "$at"; mount -t "$type" -o "$options" "$type" "$at"
    done < "$WORK/hierarchies"
    for tree in vm kernel fs; do mount --bind -o ro /proc/sys/$tree /proc/sys/$tree; done
    mkdir "$WORK/home" "$WORK/tmp"
    echo 'nameserver 127.0.0.1' > "$WORK/resolv.conf"
    mount --bind "$WORK/resolv.conf" /etc/resolv.conf
    for hidden in ~root/.ssh /etc/docker /etc/containerd /var/tmp; do
      [ ! -d $hidden ] || mount -t tmpfs tmpfs $hidden
    done
    ip link set lo up
  ) || { echo "cannot isolate"; exit 77; }
  cd "$WORK"
  env -i PATH="$PATH" LANG=C.UTF-8 HOME="$WORK/home" TMPDIR="$WORK/tmp" WORK="$WORK" ISOLATED=1 \
    "$@" &
  wait $!  # this shell is PID 1 and reaps orphans
  exit
fi
[ "$(id -u)" = 0 ] && unshare --net --mount --cgroup true || { echo "needs root and namespaces"; exit 77; }
export WORK=$1; shift
mkdir -m 700 "$WORK" || exit
awk '$3 ~ /^cgroup2?$/ {print $3, $2, $4}' /proc/mounts > "$WORK/hierarchies"
groups=()
clean() {
  for group in "${groups[@]}"; do  # a frozen process cannot die
    find "$group" -name freezer.state -exec sh -c 'echo THAWED > "$1"' - {} \;
  done
  [ -z "${child:-}" ] || { kill -9 "$child"; wait "$child"; } 2>/dev/null
  for group in "${groups[@]}"; do
    for _ in $(seq 150); do find "$group" -depth -type d -delete 2>/dev/null && break; sleep 0.2; done
  done
  rm -rf --one-file-system "$WORK"
}
trap clean EXIT
trap 'exit 143' TERM INT
while IFS=: read -r _ controllers path; do
  at=$(awk -v c="${controllers%%,*}" \
    '(c == "" && $1 == "cgroup2") || (c != "" && index("," $3 ",", "," c ",")) {print $2; exit}' "$WORK/hierarchies")
  [ -n "$at" ] || continue
  group=$at${path%/}/isolated-$$
  mkdir "$group" || { echo "cannot create a cgroup"; exit 77; }
  groups+=("$group")
  [ "$controllers" != cpuset ] || for f in cpus mems; do cat "$group/../cpuset.$f" > "$group/cpuset.$f"; done
  # By default, the whole cluster would get the CPU share of one process of a concurrent test.
  [ ! -e "$group/cpu.shares" ] || echo 4096 > "$group/cpu.shares"
done < /proc/self/cgroup
(
  for group in "${groups[@]}"; do echo $BASHPID > "$group/cgroup.procs" || exit 77; done
  echo $BASHPID > "$WORK/pid"
  exec unshare --net --mount --pid --ipc --uts --cgroup --kill-child --mount-proc bash "$0" --inside "$@"
) &
child=$!
wait $child; code=$?; child=
exit $code
