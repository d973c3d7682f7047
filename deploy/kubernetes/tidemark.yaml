# A three-node tidemark cluster with TLS and required authentication, for Kubernetes 1.28 or newer.
#
# Before you apply this file, build the image and create the namespace and two Secrets: see docs/operations/kubernetes.md. The namespace is
# not defined here, so that `kubectl delete -f` does not delete the volumes with it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: tidemark
  namespace: tidemark
  labels: { app.kubernetes.io/name: tidemark }
# Node settings (docs/reference/settings.md). A pod reads them when it starts.
data:
  TIDEMARK_LISTEN: 0.0.0.0:9092
  TIDEMARK_DATA_DIR: /data/tidemark
  TIDEMARK_VOTERS: 1@tidemark-1.tidemark-nodes.tidemark.svc:9092,2@tidemark-2.tidemark-nodes.tidemark.svc:9092,3@tidemark-3.tidemark-nodes.tidemark.svc:9092
  TIDEMARK_TLS_CA: /etc/tidemark/tls/ca.crt
  TIDEMARK_TLS_CERT: /etc/tidemark/tls/tls.crt
  TIDEMARK_TLS_KEY: /etc/tidemark/tls/tls.key
  # The startup probe presents the node certificate, and the kubelet's HTTP probes present none.
  TIDEMARK_TLS_CLIENT_AUTH: want
  TIDEMARK_AUTH_MODE: required
  TIDEMARK_AUTH_CLUSTER_SECRET_FILE: /etc/tidemark/auth/cluster.secret
  TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: /etc/tidemark/auth/admin.password
---
# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: tidemark-nodes
  namespace: tidemark
  labels: { app.kubernetes.io/name: tidemark }
spec:
  clusterIP: None
  # The nodes must reach each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: tidemark }
  ports:
    - { name: tidemark, port: 9092, targetPort: tidemark }
---
# Routes clients to a ready pod.
apiVersion: v1
kind: Service
metadata:
  name: tidemark
  namespace: tidemark
  labels: { app.kubernetes.io/name: tidemark }
spec:
  selector: { app.kubernetes.io/name: tidemark }
  ports:
    - { name: tidemark, port: 9092, targetPort: tidemark }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tidemark
  namespace: tidemark
  labels: { app.kubernetes.io/name: tidemark }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tidemark }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tidemark
  namespace: tidemark
  labels: { app.kubernetes.io/name: tidemark }
spec:
  serviceName: tidemark-nodes
  replicas: 3
  # The ordinal is the node id, and a controller's id must be at least 1.
  ordinals: { start: 1 }
  # The first start needs all three controllers. Rolling updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: tidemark }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tidemark }
    spec:
      # Longer than shutdown_timeout (30 s), during which the node transfers its leaderships.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: tidemark }
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: tidemark }
      containers:
        - name: tidemark
          # This image is not published. Build it and push it to your registry.
          image: tidemark:0.5.0
          # Pods 1 to 3 are controllers and brokers. Further pods are only brokers.
          command:
            - sh
            - -c
            - if [ "$TIDEMARK_NODE_ID" -gt 3 ]; then export TIDEMARK_ROLES=broker; fi; exec tidemark serve
          ports:
            - { name: tidemark, containerPort: 9092 }
          envFrom:
            - configMapRef: { name: tidemark }
          env:
            - name: TIDEMARK_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: TIDEMARK_ADVERTISE
              value: tidemark-$(TIDEMARK_NODE_ID).tidemark-nodes.tidemark.svc:9092
            # In a cluster with several zones, uncomment this to spread replicas across the zones and let consumers read in their own.
            # Pods have this label since Kubernetes 1.35. For older versions, see "Zones" in docs/operations/kubernetes.md.
            # - name: TIDEMARK_RACK
            #   valueFrom:
            #     fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            # For the startup probe and `kubectl exec`.
            - name: TIDEMARK_BOOTSTRAP
              value: $(TIDEMARK_ADVERTISE)
          # A new pod is not ready until no partition is under-replicated, so rolling updates and evictions wait for replication. The
          # threshold is high because restarting a node that is recovering or catching up would only delay it.
          startupProbe:
            exec:
              command: [tidemark, cluster, health]
            periodSeconds: 5
            timeoutSeconds: 20
            failureThreshold: 1000000
          readinessProbe:
            httpGet: { scheme: HTTPS, path: /readyz, port: tidemark }
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { scheme: HTTPS, path: /livez, port: tidemark }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # There is no CPU limit, because throttling delays heartbeats. The memory limit includes the page cache.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # Do not mount the Secrets with subPath: the pod would not receive renewed certificates.
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tls, mountPath: /etc/tidemark/tls, readOnly: true }
            - { name: auth, mountPath: /etc/tidemark/auth, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tls
          secret: { secretName: tidemark-tls, defaultMode: 288 } # 0440
        - name: auth
          secret: { secretName: tidemark-auth, defaultMode: 288 } # 0440
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
