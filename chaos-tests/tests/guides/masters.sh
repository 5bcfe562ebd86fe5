# shellcheck shell=bash
# Machines: m1 m2 m3

on_machine m1 'kontiki install server --init' >/dev/null
run_page how-to/masters 'token create' master.token "$WORK/master.token"
run_page how-to/masters 'kontiki leave'
