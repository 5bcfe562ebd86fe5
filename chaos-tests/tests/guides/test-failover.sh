# shellcheck shell=bash

VARIES='\d+(?= acknowledged| watches)' run_page how-to/test-failover '--faults kill-leader --for'
run_page how-to/test-failover '$ sudo kontiki chaos kill leader'
