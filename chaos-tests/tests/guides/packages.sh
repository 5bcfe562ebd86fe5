# shellcheck shell=bash
# Machines: m1

"$TREE/tools/package" --fast "$KONTIKI" release >/dev/null
cp "$TREE/packaging/install.sh" release
# The machine gets a /usr/local/bin of its own, and loses the program that it has booted with.
# shellcheck disable=SC2016 # for the machine's shell
on_machine m1 'mount -t tmpfs tmpfs /usr/local/bin; program=${PATH%%:*}/kontiki; umount "$program"; rm "$program"'

run_page how-to/packages 'install.sh URL' URL "file://$WORK/release"
