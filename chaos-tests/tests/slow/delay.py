"""Delays what this network namespace sends to the cluster's subnet: usage: delay.py ADDRESS MILLISECONDS.

netem is not in every kernel, so packets are routed into a TUN device, held, and written back to be forwarded.
Prints one line when the delay is in force. It ends when standard input closes.
"""

import collections
import fcntl
import os
import select
import struct
import subprocess
import sys
import time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000

address, delay = sys.argv[1], int(sys.argv[2]) / 1000
tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN | IFF_NO_PI))
settings = {"ip_forward": 1, "conf/delay/accept_local": 1}
settings.update({f"conf/{device}/rp_filter": 0 for device in ("all", "eth0", "delay")})
for name, value in settings.items():
    with open(f"/proc/sys/net/ipv4/{name}", "w") as setting:
        setting.write(str(value))
subnet = address.rsplit(".", 1)[0] + ".0/24"
commands = f"""link set delay txqueuelen 10000 up
route add {subnet} dev delay src {address} table 100
rule add iif lo lookup 100
"""
subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)
print("ready", flush=True)

held = collections.deque()
while True:
    wait = max(0, held[0][0] - time.monotonic()) if held else None
    readable, _, _ = select.select([tun, sys.stdin], [], [], wait)
    if sys.stdin in readable:
        break
    if tun in readable:
        held.append((time.monotonic() + delay, os.read(tun, 65536)))
    while held and held[0][0] <= time.monotonic():
        os.write(tun, held.popleft()[1])
