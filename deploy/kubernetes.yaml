# For NBD clients that speak TLS, such as QEMU. For PersistentVolumeClaims see docs/kubernetes.md.
# Three servers as a StatefulSet, one a node. Ids are the pods' ordinals: 0, 1, 2
# (the label needs Kubernetes 1.28). Each pod's certificates, N from 0 to 2, are
# projected side by side and chosen by the ordinal:
#   blockrepl cert --dir pki --cluster k8s --server N=blockrepl-N.blockrepl
#   kubectl create secret generic blockrepl-pki-N --from-file=pki/server-N
# Status: kubectl exec blockrepl-0 -- blockrepl status
apiVersion: v1
kind: Service
metadata: {name: blockrepl}
spec:
  clusterIP: None
  # Servers find each other before they are ready: creation needs all.
  publishNotReadyAddresses: true
  selector: {app: blockrepl}
  ports:
    - {name: nbd, port: 10809}
    - {name: peers, port: 10810}
    - {name: metrics, port: 10812}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: blockrepl}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: blockrepl}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: blockrepl}
spec:
  serviceName: blockrepl
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: blockrepl}}
  template:
    metadata:
      labels: {app: blockrepl}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "10812"}
    spec:
      terminationGracePeriodSeconds: 20
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: blockrepl}}}
      containers:
        - name: blockrepl
          image: blockrepl:0.3.0-dev
          args: [serve]
          env:
            - name: BLOCKREPL_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: BLOCKREPL_CLUSTER, value: k8s}
            - {name: BLOCKREPL_LOG, value: json}
            - {name: BLOCKREPL_NBD, value: "0.0.0.0:10809"}
            - {name: BLOCKREPL_PEERS, value: "0.0.0.0:10810"}
            - {name: BLOCKREPL_METRICS, value: "0.0.0.0:10812"}
            - name: BLOCKREPL_SERVERS
              value: 0=blockrepl-0.blockrepl:10810;1=blockrepl-1.blockrepl:10810;2=blockrepl-2.blockrepl:10810
            - {name: BLOCKREPL_VOLUMES, value: "vol0 size=10GiB servers=0,1,2 on_degraded=majority"}
            - {name: BLOCKREPL_PEER_TLS_CERTIFICATES, value: "/pki/$(BLOCKREPL_ID)"}
            - {name: BLOCKREPL_NBD_TLS, value: require}
            - {name: BLOCKREPL_NBD_TLS_CERTIFICATES, value: "/pki/$(BLOCKREPL_ID)"}
          ports: [{containerPort: 10809}, {containerPort: 10810}, {containerPort: 10812}]
          readinessProbe: {httpGet: {path: /healthz, port: 10812}}
          livenessProbe: {httpGet: {path: /healthz, port: 10812}, periodSeconds: 20, failureThreshold: 6}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/blockrepl}
            - {name: pki, mountPath: /pki, readOnly: true}
      volumes:
        - name: pki
          projected:
            defaultMode: 0400
            sources:
              - secret: {name: blockrepl-pki-0, items: [{key: ca-cert.pem, path: 0/ca-cert.pem}, {key: server-cert.pem, path: 0/server-cert.pem}, {key: server-key.pem, path: 0/server-key.pem}]}
              - secret: {name: blockrepl-pki-1, items: [{key: ca-cert.pem, path: 1/ca-cert.pem}, {key: server-cert.pem, path: 1/server-cert.pem}, {key: server-key.pem, path: 1/server-key.pem}]}
              - secret: {name: blockrepl-pki-2, items: [{key: ca-cert.pem, path: 2/ca-cert.pem}, {key: server-cert.pem, path: 2/server-cert.pem}, {key: server-key.pem, path: 2/server-key.pem}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
