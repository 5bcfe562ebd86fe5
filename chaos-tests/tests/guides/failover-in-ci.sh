# shellcheck shell=bash

run_page tutorials/failover-in-ci 'demo:1 --replicas=1'
print_page tutorials/failover-in-ci 'kind: Scenario' >scenario.yaml
FAILS='chaos run' run_page tutorials/failover-in-ci 'scenario.yaml --report'
grep -q 'web responds' chaos.html
run_page tutorials/failover-in-ci 'kubectl scale'

print_page tutorials/failover-in-ci '--junit' >job
bash job
grep 'web responds' chaos.xml
test -s replay.yaml
test ! -e .kontiki
