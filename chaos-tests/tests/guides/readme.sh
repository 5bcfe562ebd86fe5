# shellcheck shell=bash

make up
run_page ../README 'chaos kill leader'
