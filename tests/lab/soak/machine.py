"""What the run does to a host besides the manual's commands: its disk, its power and its firewall."""

from tests.lab.hosts import Host

DISK_IMAGE = "/var/tmp/disk"
FILLER = "/var/lib/filler"
HOOKS = (("input", "saddr"), ("output", "daddr"))
MOUNT = f"mount -o loop {DISK_IMAGE} /var/lib"
# EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH: nothing more reaches the disk, not even the journal.
STOP_DISK = """python3 -S -c 'import fcntl, os, struct; fcntl.ioctl(os.open("/var/lib", 0), 0x8004587D, struct.pack("I", 2))'"""


def prepare(host: Host, program: str) -> None:
    """Gives the host a small disk of its own, the backup storage, and the program with this name in /mnt/shared."""
    host.run(
        f"""
        truncate --size 256M {DISK_IMAGE}
        mkfs.ext4 -q -m 0 -E lazy_journal_init=1 {DISK_IMAGE}
        {MOUNT}
        mkdir -p /mnt/shared/backups
        mount --bind /mnt/shared/backups /var/backups
        install -m 755 /mnt/shared/{program} /usr/bin/vedette
        """,
        quiet=True,
    )


def cut_power(hosts: list[Host]) -> None:
    """The hosts lose whatever they have not synced to their disks."""
    # All at once, so that none of them sees another one stop.
    for host in hosts:
        host.disconnect()
    for host in hosts:
        host.power_off()
        host.run(f"{STOP_DISK}; umount /var/lib; {MOUNT}", quiet=True)


def fill_disk(host: Host) -> None:
    # fallocate leaves a few blocks, which only small writes can take.
    host.run(f"fallocate --length 1G {FILLER} || true; cat /dev/zero > {FILLER}.rest || true; sync --file-system /var/lib", quiet=True)


def free_disk(host: Host) -> None:
    host.run(f"rm {FILLER} {FILLER}.rest")


def block(host: Host, others: list[Host]) -> None:
    """Drops the packets between the host and the others. The applications and Alertmanager still reach it."""
    addresses = ", ".join(other.address for other in others)
    chains = (f"chain {hook} {{ type filter hook {hook} priority 0; ip {side} {{ {addresses} }} drop; }};" for hook, side in HOOKS)
    host.run(f"nft 'table ip partition {{ {' '.join(chains)} }}'")


def unblock(host: Host) -> None:
    host.run("nft delete table ip partition")
