# shellcheck shell=bash
# Machines: m1 m2 m3

# The members' IDs.
export VARIES='\b[0-9a-f]{16}\b'
on_machine m1 'kontiki install server --init' >/dev/null
run_page how-to/masters 'token create' master.token "$WORK/master.token"
run_page how-to/masters 'kontiki leave'
