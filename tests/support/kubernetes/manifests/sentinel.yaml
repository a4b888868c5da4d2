# Three pods, each with Redis and a Sentinel. The ConfigMap `settings` may set these variables. The
# first value is the default, and the defaults make a correct deployment.
#
#   ANNOUNCE    names | addresses
#   DIR         /data (a persistent volume) | /scratch (an emptyDir)
#   DOWN_AFTER  down-after-milliseconds, 3000 by default
#   ON_STOP     What a primary does before SIGTERM: pause-and-failover | failover | nothing
#   ON_START    How a starting pod chooses the primary:
#                 query    from the Sentinels, after they have replaced this pod as the primary
#                 resume   from the Sentinels, even if they still name this pod
#                 ordinal  always redis-0
#                 reclaim  this pod, and it reconfigures the other pods as an operator would
#   FALLBACK    The primary if no Sentinel replies: first (redis-0) | self
apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
  common.sh: |
    domain=peers.$(cat /var/run/secrets/kubernetes.io/serviceaccount/namespace).svc.cluster.local
    others=$(printf 'redis-%s\n' 0 1 2 | grep -vx $HOSTNAME)
    redis() { host=$1; shift; timeout 5 redis-cli -h $host.$domain -p 6379 "$@"; }
    sentinel() { host=$1; shift; timeout 2 redis-cli -h $host.$domain -p 26379 sentinel "$@"; }
    announced() {
      until record=$(getent hosts $1.$domain); do sleep 0.5; done
      if [ "$ANNOUNCE" = addresses ]; then echo ${record%% *}; else echo $1.$domain; fi
    }
    current_primary() {
      for pod in $others; do sentinel $pod get-master-addr-by-name shop | head -n 1 | grep . && return; done
    }
    is_primary() { timeout 2 redis-cli -h $1 -p 6379 role | grep -qx master; }
  configure.sh: |
    . /scripts/common.sh
    me=$(announced $HOSTNAME)
    case ${ON_START:-query} in
      query) while primary=$(current_primary) && ! is_primary $primary; do sleep 0.5; done ;;
      resume) primary=$(current_primary) ;;
      reclaim)
        sleep 8  # the new primary acknowledges writes meanwhile
        for pod in $others; do sentinel $pod remove shop; done
        for pod in $others; do redis $pod replicaof $me 6379; sentinel $pod monitor shop $me 6379 2; done
        primary=$me ;;
    esac
    # The delay lets all pods that start together choose before any Sentinel is up.
    [ "$FALLBACK" != self ] || { primary=${primary:-$me}; sleep 5; }
    until [ -n "$primary" ]; do
      first=$(announced redis-0)
      if [ $first = $me ] || is_primary $first; then primary=$first; else sleep 0.5; fi
    done
    cat > /scratch/redis.conf <<END
    dir ${DIR:-/data}
    protected-mode no
    appendonly yes
    repl-diskless-sync-delay 0
    # A replica may connect to the address of a deleted pod, and by default waits 60 s for it.
    repl-timeout 20
    replica-announce-ip $me
    END
    [ $primary = $me ] || echo "replicaof $primary 6379" >> /scratch/redis.conf
    cat > /scratch/sentinel.conf <<END
    sentinel myid $(printf %040d ${HOSTNAME##*-})
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip $me
    sentinel monitor shop $primary 6379 2
    sentinel down-after-milliseconds shop ${DOWN_AFTER:-3000}
    sentinel failover-timeout shop 5000
    END
  stop.sh: |
    . /scripts/common.sh
    [ "$ON_STOP" != nothing ] && is_primary 127.0.0.1 || exit 0
    # A Sentinel takes up to 10 s to discover a replica's new address, and reconfigures only the
    # replicas that it knows.
    [ "$ANNOUNCE" != addresses ] || for pod in $others; do
      until sentinel ${others%%[[:space:]]*} replicas shop | grep -qx $(announced $pod); do sleep 0.5; done
    done
    # The pause outlasts the grace period, so this pod acknowledges no further write.
    [ "$ON_STOP" = failover ] || redis $HOSTNAME client pause 60000 write
    me=$(announced $HOSTNAME)
    while [ "$(current_primary)" = $me ]; do sentinel ${others%%[[:space:]]*} failover shop; sleep 2; done
  setup.sh: |
    . /scripts/common.sh
    # A Sentinel that has missed a replica would not poll again for 10 s, unless it is reset.
    until redis redis-0 info replication | grep -c state=online | grep -x 2; do sleep 0.5; done
    for pod in $others; do
      sentinel $pod master shop | xargs | grep 'num-slaves 2' || sentinel $pod reset shop
    done
    for pod in $others; do
      until sentinel $pod master shop | xargs | grep 'num-slaves 2 num-other-sentinels 2'; do sleep 0.5; done
    done
---
apiVersion: v1
kind: Service
metadata: {name: peers}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: redis}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: redis}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: peers
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: redis}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      terminationGracePeriodSeconds: 25
      securityContext: {runAsUser: 1001, runAsNonRoot: true, fsGroup: 1001}
      volumes: [{name: scratch, emptyDir: {}}, {name: scripts, configMap: {name: scripts}}]
      initContainers:
        - name: configure
          command: [sh, /scripts/configure.sh]
          <<: &container
            image: localhost/tools:1
            imagePullPolicy: Never
            envFrom: [{configMapRef: {name: settings, optional: true}}]
            volumeMounts:
              - {name: data, mountPath: /data}
              - {name: scratch, mountPath: /scratch}
              - {name: scripts, mountPath: /scripts}
      containers:
        - name: redis
          <<: *container
          command: [redis-server, /scratch/redis.conf]
          ports: [{name: redis, containerPort: 6379}]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
          lifecycle: {preStop: {exec: {command: [sh, /scripts/stop.sh]}}}
        - name: sentinel
          <<: *container
          command: [redis-sentinel, /scratch/sentinel.conf]
          ports: [{name: sentinel, containerPort: 26379}]
          readinessProbe: {tcpSocket: {port: 26379}, periodSeconds: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: setup}
spec:
  restartPolicy: OnFailure
  volumes: [{name: scripts, configMap: {name: scripts}}]
  containers:
    - name: setup
      image: localhost/tools:1
      imagePullPolicy: Never
      command: [sh, /scripts/setup.sh]
      volumeMounts: [{name: scripts, mountPath: /scripts}]
