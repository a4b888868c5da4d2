# A primary and two replicas without Sentinel, like the default of Bitnami's chart. The Service
# `primary` always leads to redis-0, and the replicas follow that pod by its DNS name.
apiVersion: v1
kind: Service
metadata: {name: peers}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: v1
kind: Service
metadata: {name: primary}
spec: {selector: {statefulset.kubernetes.io/pod-name: redis-0}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: peers
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, emptyDir: {}}]
      containers:
        - name: redis
          image: localhost/tools:1
          imagePullPolicy: Never
          ports: [{containerPort: 6379}]
          volumeMounts: [{name: data, mountPath: /data}]
          command:
            - sh
            - -c
            - |
              [ $HOSTNAME = redis-0 ] || set -- --replicaof redis-0.peers 6379 --replica-announce-ip $HOSTNAME.peers
              exec redis-server --dir /data --save "" --protected-mode no --repl-diskless-sync-delay 0 "$@"
---
apiVersion: v1
kind: Pod
metadata: {name: setup}
spec:
  restartPolicy: OnFailure
  containers:
    - name: setup
      image: localhost/tools:1
      imagePullPolicy: Never
      command: [sh, -c, 'until timeout 2 redis-cli -h primary -p 6379 info | grep -c state=online | grep -x 2; do sleep 0.5; done']
