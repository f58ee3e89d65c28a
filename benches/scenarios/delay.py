"""Delays IP packets, for kernels without netem: delay.py LOCAL REMOTE MILLISECONDS

A packet to REMOTE comes back that much later as one from REMOTE to LOCAL. Run it in a network namespace of its own.
It prints a line when it is ready, and ends with its standard input.
"""

import collections
import fcntl
import os
import select
import struct
import subprocess
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001

local, remote, delay = sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000
tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN_NO_PI))
for command in ["link set lo up", f"address add {local} peer {remote} dev delay", "link set delay up"]:
    subprocess.run(["ip", *command.split()], check=True)
print("ready", flush=True)

packets = collections.deque()
while True:
    timeout = max(packets[0][0] - time.monotonic(), 0) if packets else None
    readable, _, _ = select.select([tun, sys.stdin], [], [], timeout)
    if sys.stdin in readable:
        break
    if tun in readable:
        packet = os.read(tun, 65536)
        if packet[0] >> 4 == 4:
            # Swapping the addresses changes no checksum.
            packets.append((time.monotonic() + delay, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
    while packets and packets[0][0] <= time.monotonic():
        os.write(tun, packets.popleft()[1])
