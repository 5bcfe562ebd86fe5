# shellcheck shell=bash
# Machines: m1

run_page how-to/production 'doctor --role server'
