# shellcheck shell=bash

local_cluster --masters 1 --workers 1
demo_application web
run_page how-to/monitoring 'get --raw /metrics'
run_page how-to/monitoring 'monitoring rules | sed'
