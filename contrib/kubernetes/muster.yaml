# A muster cluster of three members in the namespace "muster". See docs/operate/deployment/helm.md.
# Generated from contrib/helm/muster by "make manifests".
#
# The first pod creates a cluster token, and clients need a certificate. Kubernetes refuses to apply
# this file to a StatefulSet of 0.6.0 or earlier, because of the annotation muster/token. That
# protects its clients from being locked out; the page above says how to upgrade it.
apiVersion: v1
kind: Namespace
metadata:
  name: muster
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/instance: "muster"
  policyTypes: [Ingress]
  ingress:
    # Members of release 0.2.0 also use each other's client port, for muster status.
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: muster
              app.kubernetes.io/instance: "muster"
    - ports: [{port: 2379}]
      from:
        - podSelector: {}
    - ports: [{port: 2381}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/instance: "muster"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
---
# The pods store the join token and the ID of the cluster in this Secret. The manifest
# has no data, so that applying it again changes neither.
apiVersion: v1
kind: Secret
metadata:
  name: "muster-cluster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
type: Opaque
---
# A pod reads its zone from a label of its node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "muster:muster:zone"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "muster:muster:zone"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "muster:muster:zone"}
subjects:
  - {kind: ServiceAccount, name: "muster", namespace: "muster"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
rules:
  - apiGroups: [apps]
    resources: [statefulsets, statefulsets/scale]
    resourceNames: ["muster"]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [muster-cluster]
    verbs: [get, patch]
  # The list doesn't depend on the number of replicas, which kubectl scale may change.
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      - muster-0
      - muster-1
      - muster-2
      - muster-3
      - muster-4
      - muster-5
      - muster-6
      - muster-7
      - muster-8
      - muster-9
      - muster-10
      - muster-11
      - muster-12
      - muster-13
      - muster-14
      - muster-15
      - muster-16
      - muster-17
      - muster-18
      - muster-19
      - muster-20
      - muster-21
      - muster-22
      - muster-23
      - muster-24
      - muster-25
      - muster-26
      - muster-27
      - muster-28
      - muster-29
      - muster-30
      - muster-31
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "muster"}
subjects:
  - {kind: ServiceAccount, name: "muster", namespace: "muster"}
---
apiVersion: v1
kind: Service
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
  ports:
    - name: client
      port: 2379
      targetPort: client
---
apiVersion: v1
kind: Service
metadata:
  name: "muster-headless"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # A pod needs its DNS name before it is ready, and while it stops.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "muster"
  namespace: "muster"
  labels:
    app.kubernetes.io/name: muster
    app.kubernetes.io/instance: "muster"
  annotations:
    checksum/pod-template: "4e5cd2e916a5b536fdac2f8606e891594cac9ccf28151c8528461e8c5395a115"
spec:
  replicas: 3
  serviceName: muster-headless
  # No pod is ready without a quorum, so the pods must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: muster
      app.kubernetes.io/instance: "muster"
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: muster
        app.kubernetes.io/name: muster
    spec:
      serviceAccountName: "muster"
      # Service links are variables whose names may begin with MUSTER_, like those of flags.
      enableServiceLinks: false
      # A member usually stops within seconds. It waits up to an hour while the quorum needs it.
      terminationGracePeriodSeconds: 3660
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: muster
                  app.kubernetes.io/name: muster
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        - topologyKey: "topology.kubernetes.io/zone"
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: muster
              app.kubernetes.io/instance: "muster"
      containers:
        - name: muster
          image: "ghcr.io/musterhq/muster:0.7.0"
          imagePullPolicy: IfNotPresent
          command: [muster, serve]
          args:
            - --statefulset
            - --name=$(POD_NAME)
            - --cluster=muster
            - --data-dir=/var/lib/muster/data
            - --listen=0.0.0.0:2379
            - --advertise=https://$(POD_NAME).muster-headless.muster.svc.cluster.local:2379
            - --peer-listen=0.0.0.0:2380
            - --peer-advertise=$(POD_NAME).muster-headless.muster.svc.cluster.local:2380
            - --listen-metrics=http://0.0.0.0:2381
            - --zone-label=topology.kubernetes.io/zone
            - --token-file=/var/lib/muster/token
            - --statefulset-token
            - --tls-names=muster,muster.muster,muster.muster.svc,muster.muster.svc.cluster.local,muster-headless,muster-headless.muster,muster-headless.muster.svc,muster-headless.muster.svc.cluster.local,$(POD_NAME).muster-headless,$(POD_NAME).muster-headless.muster,$(POD_NAME).muster-headless.muster.svc,$(POD_NAME).muster-headless.muster.svc.cluster.local
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # A cluster that was founded without this variable keeps its history.
            - {name: MUSTER_INITIAL_AUTO_COMPACTION_RETENTION, value: 1h}
            # For the commands that kubectl exec runs.
            - {name: MUSTER_TOKEN_FILE, value: /var/lib/muster/token}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
            terminationGracePeriodSeconds: 70
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 70
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            # The Service needs a moment to stop sending new connections to the pod.
            # The member then gets SIGTERM, and transfers leadership before it stops.
            preStop:
              sleep: {seconds: 3}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/muster}
            - {name: cluster, mountPath: /etc/muster/cluster, readOnly: true}
      volumes:
        - name: cluster
          secret:
            secretName: "muster-cluster"
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations: {"muster/token":"required"}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi
