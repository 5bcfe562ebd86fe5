# shellcheck shell=bash
# Machines: m1

print_page how-to/audit 'kind: Policy' | on_machine m1 'mkdir /etc/kontiki; cat >/etc/kontiki/audit.yaml'
on_machine m1 'echo "audit-policy-file: /etc/kontiki/audit.yaml" >/etc/kontiki/config.yaml'
installed_cluster
run_page how-to/audit 'create secret'
on_machine m1 '! grep -e sesame -e c2VzYW1l /var/lib/kontiki/server/audit/audit.log'
