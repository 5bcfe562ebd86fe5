# shellcheck shell=bash
# Machines: m1

run_page how-to/cloud-provider '--cloud-provider external'
