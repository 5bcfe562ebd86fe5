# shellcheck shell=bash

local_cluster --single
demo_application web
run_page how-to/history 'kontiki history'
