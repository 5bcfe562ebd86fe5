# shellcheck shell=bash

local_cluster --masters 1 --workers 2
# Not every kernel has WireGuard.
VARIES='kernel|userspace' run_page how-to/encryption '$ kontiki network encryption always'
