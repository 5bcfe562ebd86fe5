# shellcheck shell=bash
# ../processes/envtest.rs starts these programs as envtest does.

run_page how-to/envtest '$ kontiki envtest'
