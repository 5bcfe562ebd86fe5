# Values for the chart kube-prometheus-stack on Kontiki.
#
# A master is one process, and the job "apiserver" scrapes all of it. The scheduler, the controllers and the store keep their
# dashboards and rules, but get no targets.
kubeScheduler: &in-the-master
  jobNameOverride: apiserver
  service: {enabled: false}
  serviceMonitor: {enabled: false}
kubeControllerManager: *in-the-master
kubeEtcd:
  service: {enabled: false}
  serviceMonitor: {enabled: false}
# The agent is the service proxy. Enable this again if you run kube-proxy instead.
kubeProxy: {enabled: false}

kubeApiServer:
  serviceMonitor:
    metricRelabelings:
    # The rules and the dashboard for etcd select this job.
    - {action: replace, sourceLabels: [__name__], regex: "(etcd|grpc_server)_.+", targetLabel: job, replacement: etcd}
    # An alert about a claim or a certificate must have that object's namespace, and not that of the Service "kubernetes".
    - {action: replace, sourceLabels: [exported_namespace], regex: "(.+)", targetLabel: namespace}
    - {action: labeldrop, regex: exported_namespace}
    # This list replaces the chart's, which thins out the largest histograms too.
    - action: drop
      sourceLabels: [__name__, le]
      regex: 'apiserver_request(_sli)?_duration_seconds_bucket;(0\.[2468]|1\.25|1\.5|([23468]|15|20|45)(\.0)?)'

defaultRules:
  disabled:
    # These would repeat KubeAPIDown and KubeAPIInstanceUnreachable.
    KubeSchedulerDown: true
    KubeSchedulerInstanceUnreachable: true
    KubeControllerManagerDown: true
    KubeControllerManagerInstanceUnreachable: true
    # KontikiMasterDown and KontikiNoQuorum replace these.
    etcdMembersDown: true
    etcdInsufficientMembers: true
    # The API server does not use the etcd port, so these would judge a few status requests a minute.
    etcdGRPCRequestsSlow: true
    etcdHighNumberOfFailedGRPCRequests: true
    # It extrapolates the history, which the memory budget bounds.
    etcdExcessiveDatabaseGrowth: true

additionalPrometheusRulesMap:
  kontiki:
