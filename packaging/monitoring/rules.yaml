# Kontiki's alert rules for Prometheus. They select no job, so any configuration that scrapes all masters and nodes will do.
groups:
- name: kontiki-quorum
  rules:
  - alert: KontikiNoQuorum
    expr: absent(kontiki_master_has_quorum == 1)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No master that Prometheus reaches has a quorum.
      description: Pods keep running, but nothing can be changed. Run `kontiki status`, and start the masters that are down.
  - alert: KontikiMasterDown
    # A master that is cut off would name all the others.
    expr: min by (master) (kontiki_master_reachable and on (instance) kontiki_master_has_quorum == 1) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A master does not respond to the others.
      description: Start or replace the master {{ $labels.master }} before another one fails. `kontiki status` shows the quorum.
- name: kontiki-machines
  rules:
  - alert: KontikiProblem
    # These checks have rules of their own.
    expr: max by (check, subject) (kontiki_problem{check!~"masters|machines|clocks|traffic|files|backups"}) == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A node is down or sick, or another check of the cluster fails.
      description: The check {{ $labels.check }} fails for {{ $labels.subject }}. `kontiki why` names the cause and the fix.
  - alert: KontikiMasterImpaired
    # Without the symptom, which may change while the fault lasts.
    expr: max by (master, peer) (kontiki_master_impaired) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A master responds, but has a bad link, CPU, disk or clock.
      description: >-
        Repair {{ with $labels.peer }}the link between {{ . }} and {{ end }}{{ $labels.master }} before you restart another master.
        `kontiki why` names the symptom and the fix.
  - alert: KontikiNodeLosesPackets
    # A node whose link flaps has no series while it is down.
    expr: count by (peer, symptom) (max_over_time(kontiki_node_peer_impaired[1m]))
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Packets to a node are lost, so that others avoid its pods.
      description: >-
        {{ $value }} of the nodes report {{ $labels.symptom }} on the path to {{ $labels.peer }}.
        `kontiki why` names the machine or the link, and the fix.
  - alert: KontikiMasterFilesDamaged
    # Damage that is found at a start is counted before the first scrape.
    expr: kontiki_store_damaged_files_total > 0 unless kontiki_store_damaged_files_total == kontiki_store_damaged_files_total offset 1h
    labels: {severity: warning}
    annotations:
      summary: A master has found damaged files on its disk.
      description: The log of {{ $labels.instance }} names them. It repairs them by itself; replace its disk if this recurs.
- name: kontiki-memory
  rules:
  - alert: KontikiMemoryBudgetTight
    expr: max(kontiki_memory_used_bytes{of="objects"} / kontiki_memory_limit_bytes{of="objects"}) > 2 / 3
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The objects take more than two thirds of their memory.
      description: >-
        They take {{ $value | humanizePercentage }}. Delete some, or raise --memory-budget on every master.
        `kontiki status` names the largest.
  - alert: KontikiMemoryBudgetRefusesWrites
    expr: max by (of) (kontiki_memory_refused) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The memory budget refuses new objects, or throttles a client.
      description: Run `kontiki doctor`, which names the namespace or the client, and the fix.
  - alert: KontikiContainerOutOfMemory
    expr: sum by (namespace, pod, container) (increase(container_oom_events_total[10m])) > 0
    labels: {severity: warning}
    annotations:
      summary: The kernel has killed a process of a container for lack of memory.
      description: Raise the memory limit of {{ $labels.container }} in the pod {{ $labels.namespace }}/{{ $labels.pod }}, or make it use less.
- name: kontiki-backups
  rules:
  - alert: KontikiBackupFailing
    expr: max(kontiki_cluster_failing{condition="BackedUp"}) == 1
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: The cluster's backups fail or are overdue.
      description: Run `kontiki doctor`, which names the cause and the fix.
  - alert: KontikiVolumeBackupFailing
    expr: max by (namespace, persistentvolumeclaim) (kontiki_volume_backup_failing) == 1
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: A claim is not being backed up.
      description: Run `kontiki why pvc {{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}`.
  - alert: KontikiBackupRehearsalFailed
    expr: max by (name) (kontiki_object_failing{resource="backuprehearsals"}) == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A rehearsal could not restore a backup.
      description: Run `kontiki why backuprehearsal {{ $labels.name }}`.
- name: kontiki-certificates
  rules:
  # Masters and nodes renew their certificates when 121 days are left.
  - alert: KontikiMasterCertificateNotRenewed
    expr: kontiki_certificate_ttl_seconds{of="master"} < 90 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A master has not renewed its certificates.
      description: Those of {{ $labels.instance }} expire in {{ $value | humanizeDuration }}. Its log says why; check its disk and its clock.
  - alert: KontikiNodeCertificateNotRenewed
    expr: kubelet_certificate_manager_client_ttl_seconds < 90 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A node has not renewed its certificates.
      description: Those of {{ $labels.node }} expire in {{ $value | humanizeDuration }}. Its agent's log says why; check its disk and its clock.
  - alert: KontikiCAExpiring
    expr: min(kontiki_certificate_ttl_seconds{of="ca"}) < 365 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The cluster's CA certificates expire within a year.
      description: They expire in {{ $value | humanizeDuration }}. Run `kontiki renew-authorities` on a master, and do what it prints.
  - alert: KontikiACMECertificateFailing
    expr: max by (kind, namespace, name) (kontiki_acme_certificate_failing) == 1
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: An HTTPS certificate is not issued or renewed.
      description: Run `kontiki why {{ $labels.kind | toLower }} {{ $labels.name }} -n {{ $labels.namespace }}`.
