#!/usr/bin/env bash
# Runs the firmware in QEMU: `./run.sh PROGRAM ip=10.0.0.2 name=kitchen join=10.0.0.3:7946`. The
# terminal is the serial console; type `help` for a list of commands, or press Ctrl-A X to quit. All
# emulated devices share one network, which uses multicast on loopback and does not require root.
set -euo pipefail

program=$1
shift
semihosting=enable=on,target=native,arg=board
last=2
for argument in "$@"; do
    semihosting+=",arg=$argument"
    case $argument in ip=*) last=${argument##*.} ;; esac
done
mac=$(printf '52:54:00:00:00:%02x' "$last")
exec qemu-system-arm -M mps2-an385 -nographic -kernel "$program" \
    -semihosting-config "$semihosting" \
    -nic "socket,mcast=230.0.0.1:5502,localaddr=127.0.0.1,mac=$mac"
