# shellcheck shell=bash
# Machines: m1

installed_cluster
VARIES='talker_[-0-9a-f]+' run_page how-to/logs 'readlink'
