"""POSIX sh functions that find and signal all descendants of a server on a remote host.

They are the counterpart of `harness.environments.process_tree`, which explains how a marker
identifies the descendants. Each function takes a pid, a marker (the RLIMIT_LOCKS value that the
descendants inherit) and the control group of a systemd service; any of these may be empty.
"""

from typing import Final

FUNCTIONS: Final = r"""
# Prints the pid and the state of each living member, parents before their children.
tree_members() {
  {
    case "$2" in [1-9]*) grep -l "^Max file locks  *$2 " /proc/[0-9]*/limits;; esac
    case "$3" in /*.service) grep -lF ":$3" /proc/[0-9]*/cgroup;; esac
    cat /proc/[0-9]*/stat
  } 2>/dev/null |
  awk -v root="$1" '
    /^\/proc\// { split($0, path, "/"); known[path[3]] = 1; next }
    { pid = $1; sub(/.*\) /, "") }
    $1 ~ /[ZX]/ && $18 <= 1 { next }
    { state[pid] = $1; parent[pid] = $2; children[$2] = children[$2] " " pid }
    root > 1 && (pid == root || $3 == root || $4 == root) { known[pid] = 1 }
    END {
      for (pid in known) if ((pid in state) && !(parent[pid] in known)) order[++n] = pid
      for (i = 1; i <= n; i++) {
        if (seen[order[i]]++) continue
        print order[i], state[order[i]]
        count = split(children[order[i]], its, " ")
        for (j = 1; j <= count; j++) order[++n] = its[j]
      }
    }'
}
# Takes the name of a signal first. Repeats until no member was forked meanwhile.
tree_signal() {
  tree_name=$1 tree_done=' '; shift
  for tree_scan in $(seq 100); do
    tree_new=
    for tree_pid in $(tree_members "$@" | cut -d ' ' -f 1); do
      case "$tree_done" in *" $tree_pid "*) continue;; esac
      tree_done="$tree_done$tree_pid "
      if [ $tree_name = CONT ]; then tree_new="$tree_pid $tree_new"
      else tree_new="$tree_new $tree_pid"; fi
    done
    [ -n "$tree_new" ] || break
    kill -$tree_name $tree_new 2>/dev/null
    [ $tree_name != CONT ] || break
  done
  return 0
}
# Prints T if no member can run, S if one can, and Z if none is left.
tree_state() {
  tree_members "$@" | awk '
    $2 ~ /[Tt]/ { stopped = 1 } $2 !~ /[TtD]/ { runs = 1 }
    END { print (NR == 0 ? "Z" : stopped && !runs ? "T" : "S") }'
}
# Prints the first member that listens on a TCP port.
tree_listener() {
  for tree_pid in $(tree_members "$@" | cut -d ' ' -f 1); do
    { ls -l /proc/$tree_pid/fd; cat /proc/$tree_pid/net/tcp /proc/$tree_pid/net/tcp6; } \
      2>/dev/null | awk '
      $NF ~ /^socket:/ { gsub(/[^0-9]/, "", $NF); own[$NF] = 1; next }
      $4 == "0A" && ($10 in own) { found = 1 }
      END { exit !found }' && echo $tree_pid && return
  done
}
"""


def set_marker(marker: int) -> str:
    """Return a shell command that sets RLIMIT_LOCKS to `marker`, to tag all descendants.

    The option of `ulimit` is -x in bash and -w in dash.
    """
    return f"{{ ulimit -S -x {marker} || ulimit -S -w {marker}; }} 2>/dev/null\n"
