# shellcheck shell=bash

mkdir shop
cd shop || exit
run_page how-to/local-clusters '--publish 8080:80'
run_page how-to/local-clusters 'kontiki stop'
run_page how-to/local-clusters 'kontiki save'
