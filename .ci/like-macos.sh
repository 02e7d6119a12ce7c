#!/usr/bin/env bash
# Runs a test binary on Linux, with the limits of macOS that tests tend to overlook. Requires root
# and two CPUs.
#
#     .ci/like-macos.sh PROGRAM [ARGUMENT...]
set -euo pipefail
[ "$1" = --unshared ] || exec unshare --net --mount "$0" --unshared "$@"
shift

# 127.0.0.1 is the only IPv4 loopback address.
ip link set lo up
ip address del 127.0.0.1/8 dev lo
ip address add 127.0.0.1/32 dev lo

# A packet can arrive after `send` has returned: the program runs on CPU 0, and CPU 1 delivers.
mount -t sysfs none /sys
echo 2 >/sys/class/net/lo/queues/rx-0/rps_cpus

# There is no /proc, few files can be open, and the program has no network privileges.
mount -t tmpfs none /proc
ulimit -n 256
exec taskset --cpu-list 0 setpriv --bounding-set -net_bind_service,-net_admin,-net_raw "$@"
