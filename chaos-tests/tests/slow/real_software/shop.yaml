# Three servers and two clients, written as Helm charts write them: not root, a read-only root, no capabilities.
apiVersion: v1
kind: ServiceAccount
metadata: {name: shop}
imagePullSecrets: [{name: registry}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: shop}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shop}
subjects: [{kind: ServiceAccount, name: shop, namespace: shop}]
---
apiVersion: v1
kind: Secret
metadata: {name: passwords}
stringData: {db: db-password, cache: cache-password}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: files}
data:
  index.html: welcome
  server.conf: |
    server {
      listen 8080;
      root /srv/www;
      location /outside { proxy_pass http://www.example.test; }
    }
  client.pl: |
    use strict;
    use HTTP::Tiny;
    use IO::Socket::INET;
    use JSON::PP;
    $| = 1;
    sub slurp { open my $file, '<', $_[0] or die "$_[0]: $!\n"; local $/; <$file> }
    my $account = '/var/run/secrets/kubernetes.io/serviceaccount';
    my $http = HTTP::Tiny->new(timeout => 20, keep_alive => 0, verify_SSL => 1, SSL_options => {SSL_ca_file => "$account/ca.crt"});
    sub get {
      my $response = $http->get(@_);
      $response->{success} or die "$_[0]: $response->{status} $response->{content}\n";
      $response->{content};
    }
    sub redis {
      my $redis = IO::Socket::INET->new('cache:6379') or die "cache: $@\n";
      print $redis 'AUTH ' . slurp('/etc/passwords/cache') . "\r\n$_[0]\r\n";
      my (undef, $reply) = (scalar <$redis>, scalar <$redis>);
      $reply =~ /^:(\d+)/ ? $1 : die "cache: $reply\n";
    }
    # The Service of the API leads to a dead master for a moment, so its clients try again.
    sub api {
      for (1 .. 100) {
        my $headers = {Authorization => 'Bearer ' . slurp("$account/token")};
        my $text = eval { get('https://kubernetes.default.svc/api/v1/namespaces/shop/configmaps/files', {headers => $headers}) };
        return decode_json($text)->{metadata}{namespace} if $text;
        select undef, undef, undef, 0.2;
      }
      die $@;
    }
    # The first round begins when the Services have endpoints on this node.
    select undef, undef, undef, 0.2 until eval { get('http://web/'); redis('DBSIZE'); 1 };
    while (1) {
      print eval {
        join(' ', 'ok', redis('INCR rounds'), get('http://web/'), get('http://web/outside'), get('http://www.example.test/'), api()) . "\n";
      } // "failed: $@";
      select undef, undef, undef, 0.2;
    }
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 101, runAsGroup: 101, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: nginx
        image: registry.example.test/shop/nginx:1
        securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        ports: [{name: http, containerPort: 8080}]
        resources: {requests: {cpu: 50m, memory: 32Mi}, limits: {memory: 128Mi, ephemeral-storage: 1Gi}}
        readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 1, timeoutSeconds: 20}
        livenessProbe: {tcpSocket: {port: http}, initialDelaySeconds: 10, timeoutSeconds: 20}
        volumeMounts:
        - {name: files, mountPath: /etc/nginx/conf.d/default.conf, subPath: server.conf}
        - {name: files, mountPath: /srv/www/index.html, subPath: index.html}
        - {name: scratch, mountPath: /tmp, subPath: tmp-dir}
      volumes:
      - {name: files, configMap: {name: files}}
      - {name: scratch, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: cache}
spec: {selector: {app: cache}, ports: [{port: 6379, targetPort: redis}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  replicas: 1
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 998, runAsGroup: 998, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: redis
        image: registry.example.test/shop/redis:1
        # The log is written to the image's VOLUME.
        args: [redis-server, --appendonly, "yes", --requirepass, $(REDISCLI_AUTH)]
        env: [{name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: passwords, key: cache}}}]
        securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        ports: [{name: redis, containerPort: 6379}]
        resources: {requests: {cpu: 50m, memory: 32Mi}, limits: {memory: 128Mi, ephemeral-storage: 1Gi}}
        readinessProbe: {exec: {command: [sh, -c, "redis-cli ping | grep PONG"]}, periodSeconds: 1, timeoutSeconds: 20}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432, targetPort: postgresql}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 1
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: postgresql
        image: registry.example.test/shop/postgresql:1
        env: [{name: POSTGRES_PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: db}}}]
        securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        ports: [{name: postgresql, containerPort: 5432}]
        resources: {requests: {cpu: 250m, memory: 128Mi}, limits: {memory: 512Mi, ephemeral-storage: 2Gi}}
        startupProbe: {exec: {command: [pg_isready, -h, 127.0.0.1]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 300}
        readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1, -t, "20"]}, periodSeconds: 2, timeoutSeconds: 20}
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql, subPath: data-dir}
        - {name: scratch, mountPath: /tmp, subPath: tmp-dir}
        - {name: shm, mountPath: /dev/shm}
      volumes:
      - {name: scratch, emptyDir: {}}
      - {name: shm, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  replicas: 1
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 1001, runAsGroup: 1001, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: client
        image: registry.example.test/shop/perl:1
        command: [perl, /opt/shop/client.pl]
        securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        volumeMounts:
        - {name: files, mountPath: /opt/shop/client.pl, subPath: client.pl}
        - {name: passwords, mountPath: /etc/passwords, readOnly: true}
      volumes:
      - {name: files, configMap: {name: files}}
      # Readable by fsGroup alone.
      - {name: passwords, secret: {secretName: passwords, defaultMode: 256}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: writer}
spec:
  replicas: 1
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
      initContainers:
      - name: schema
        image: registry.example.test/shop/postgresql:1
        command: [sh, -c, "until psql -h db -U postgres -c 'create table if not exists orders (id serial)'; do sleep 0.5; done"]
        env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: db}}}]
        securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      containers:
      - name: writer
        image: registry.example.test/shop/postgresql:1
        command:
        - sh
        - -c
        - |
          while true; do
            psql -h db -U postgres -Atq -c 'insert into orders default values' -c "select 'ok ' || count(*) from orders"
            sleep 0.3
          done
        env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: db}}}]
        securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
