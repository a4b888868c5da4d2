"""Shell functions that control a service under systemd, runit, supervisord or OpenRC."""

import shlex

from harness.environments.ssh.process_tree import FUNCTIONS
from harness.environments.ssh.scripts import EXTEND_PATH

UNKNOWN_SERVICE = "systemd, runit, supervisord and OpenRC have no service named"


def service_functions(service: str) -> str:
    """Return sh definitions of `service_pid`, `service_start` and `service_stop`.

    They use whichever service manager on the host knows `service`. The script fails if none does.
    """
    name = shlex.quote(service)
    return f"""{EXTEND_PATH}{FUNCTIONS}
service_cgroup=
if [ -d /run/systemd/system ] && systemctl cat {name} >/dev/null 2>&1; then
  service_cgroup=$(systemctl show -p ControlGroup --value {name})
  service_pid() {{ systemctl show -p MainPID --value {name}; }}
  service_start() {{
    systemctl reset-failed {name} 2>/dev/null
    systemctl start --no-block {name}
  }}
  service_stop() {{ systemctl stop {name}; }}
elif command -v sv >/dev/null && sv status {name} >/dev/null 2>&1; then
  service_pid() {{ cat "${{SVDIR:-/etc/service}}"/{name}/supervise/pid; }}
  service_start() {{ sv -w 10 start {name} >/dev/null; }}
  service_stop() {{ sv -w 10 stop {name} >/dev/null; }}
elif command -v supervisorctl >/dev/null && supervisorctl pid {name} >/dev/null 2>&1; then
  service_pid() {{ supervisorctl pid {name}; }}
  service_start() {{ supervisorctl start {name} >/dev/null; }}
  service_stop() {{ supervisorctl stop {name} >/dev/null; }}
elif command -v rc-service >/dev/null && rc-service --exists {name}; then
  service_pid() {{ cat /run/{name}.pid /run/{name}/*.pid 2>/dev/null | head -n 1; }}
  service_start() {{ rc-service {name} start >/dev/null; }}
  service_stop() {{ rc-service {name} stop >/dev/null; }}
else
  echo {UNKNOWN_SERVICE} {name} >&2
  exit 1
fi
{_SHARED_FUNCTIONS}"""


def bare(pid: str) -> str:
    """Return the functions for a process without a service, which can only be paused."""
    return f"{EXTEND_PATH}{FUNCTIONS}\nservice_pid() {{ echo {pid}; }}\n{_SHARED_FUNCTIONS}"


_SHARED_FUNCTIONS = """
# The process id of a service that runs; after a kill a supervisor may still tell the last one.
service_alive() {
  pid=$(service_pid)
  [ -n "$pid" ] && [ "$pid" -gt 1 ] 2>/dev/null && [ -e /proc/$pid ]
}
# Calls a `tree_` function for the server, its descendants, and the members of its control group.
service_tree() { "$@" "$pid" "" "$service_cgroup"; }
"""
STATE = """
service_alive || { echo dead; exit 0; }
state=$(sed "s/.*) //" /proc/$pid/stat 2>/dev/null | cut -c1)
case "$state" in [Tt]) state=$(service_tree tree_state);; esac
echo "${state:-Z}" $pid
"""
# Stop the service after the kill, because the service manager would otherwise restart it.
KILL = """
service_alive && service_tree tree_signal KILL
service_stop
"""
# Ask the service manager, which would restart a server that a direct SIGTERM had stopped. The
# command runs in the background, because it waits for the exit.
TERMINATE = "service_stop >/dev/null 2>&1 </dev/null &\n"
PAUSE = "service_alive && service_tree tree_signal STOP\n"
RESUME = "service_alive && service_tree tree_signal CONT\n"
START = """
said=$(service_start 2>&1)
for i in $(seq 50); do service_alive && exit 0; sleep 0.1; done
echo "the service did not start: $said" >&2
exit 1
"""
# A script that returns the service to the running state. It retries, because a service manager may
# refuse to start a server that has just exited repeatedly, and a server with unreadable data exits
# at once.
RESTORE = """
started=
for i in 1 2 3 4 5 6 7 8; do
  if service_alive; then
    service_tree tree_signal CONT 2>/dev/null
    [ -z "$started" ] && exit 0
    sleep 1
    [ -e /proc/$pid ] && exit 0
  fi
  started=1
  said=$(service_start 2>&1)
  for j in $(seq 10); do service_alive && break; sleep 0.1; done
done
echo "the service keeps exiting after it is started: $said" >&2
exit 1
"""
# A script that prints the pid, hexadecimal port and program of each listening socket.
SOCKETS = r"""
{ cat /proc/net/tcp /proc/net/tcp6; ls -ln /proc/[0-9]*/fd; } 2>/dev/null | awk '
  $4 == "0A" { split($2, address, ":"); port["socket:[" $10 "]"] = address[2] }
  /^\/proc\// { split($0, path, "/") }
  $NF in port { print path[3], port[$NF] }' | sort -n |
while read -r pid port; do echo "$pid $port $(readlink /proc/$pid/exe)"; done
"""
# A script that prints the names of the services to which the process $pid may belong.
CANDIDATES = rf"""{EXTEND_PATH}
sed -n 's|.*/\([^/]*\)\.service$|\1|p' /proc/$pid/cgroup
grep -lsx $pid "${{SVDIR:-/etc/service}}"/*/supervise/pid | awk -F/ '{{ print $(NF - 2) }}'
supervisorctl status 2>/dev/null | awk -v pid="$pid," '$4 == pid {{ print $1 }}'
grep -lsx $pid /run/*.pid /run/*/*.pid | cut -d/ -f3 | sed 's/\.pid$//'
"""
