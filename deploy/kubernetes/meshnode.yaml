# Two replicas of a site, the nodes a1 and a2. First create their invitations, which are used once, and the site's secret.
#   kubectl create secret generic meshnode-invitation --from-file=a1=INVITATION --from-file=a2=SECOND_INVITATION
#   openssl rand -hex 32 | kubectl create secret generic meshnode-site --from-file=secret=/dev/stdin
#   kubectl apply -f meshnode.yaml
# Change the lines marked CHANGE. See "Install and upgrade" in the manual: ../../docs/serve/install.md
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshnode
  labels: { app.kubernetes.io/name: meshnode }
data:
  # Each pod puts its node's name for @NODE@. After a change: kubectl rollout restart statefulset/meshnode
  node.json5: |
    {
      federation: "mesh.example.org", // CHANGE: as in the invitation
      site: "site-a", // CHANGE
      node: "@NODE@",
      siteSecretFile: "/etc/meshnode/own/site.secret",
      listen: { api: "0.0.0.0:8101", mesh: "0.0.0.0:8201" },
      advertise: {
        api: "https://models.site-a.example.org", // CHANGE
        mesh: "https://@NODE@.site-a.example.org:8201", // CHANGE: where other nodes reach the service meshnode-@NODE@
      },
      tls: { certificateFile: "/var/lib/meshnode/node/node.pem", keyFile: "/var/lib/meshnode/node/node.key" },
      trust: {
        caFile: "/var/lib/meshnode/node/ca.pem",
        certificateFile: "/var/lib/meshnode/node/node.pem",
        keyFile: "/var/lib/meshnode/node/node.key",
      },
      seeds: ["mesh.site-b.example.org:8201"], // CHANGE
      stateDirectory: "/var/lib/meshnode/node/state",
      tokens: [{ name: "operator", role: "operator", sha256: "…" }], // CHANGE: printf %s TOKEN | sha256sum
      models: [
        // CHANGE: an inference server's service
        { id: "llama-8b", backend: { kind: "openai", url: "http://vllm:8000/v1" } },
      ],
    }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: meshnode
  labels: { app.kubernetes.io/name: meshnode }
spec:
  # A further replica needs an invitation, and a service for its mesh port.
  replicas: 2
  serviceName: meshnode
  selector:
    matchLabels: { app.kubernetes.io/name: meshnode }
  template:
    metadata:
      labels: { app.kubernetes.io/name: meshnode }
    spec:
      automountServiceAccountToken: false
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: meshnode }
      # A node finishes in-flight requests before it stops, for at most 30 s.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532 # CHANGE: leave it out on OpenShift, which chooses one itself
        # Only once: a second time would open the node's key to the group, and the node refuses such a key.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: join
          image: registry.example.org/meshnode:0.6.0 # CHANGE
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          command:
            - /bin/sh
            - -ec
            - |
              node=a$((${POD##*-} + 1))
              # Joins once; the files it creates stay on the volume. CHANGE both addresses, as in node.json5.
              [ -e /var/lib/meshnode/node/node.json5 ] ||
                meshnode federation join - --directory /var/lib/meshnode/node --node $node \
                  --advertise-api https://models.site-a.example.org \
                  --advertise-mesh $node.site-a.example.org:8201 </run/invitation/$node
              # The node refuses a secret that its group can read.
              umask 077
              mkdir -p /etc/meshnode/own
              cat /run/site/secret >/etc/meshnode/own/site.secret
              sed "s/@NODE@/$node/g" /run/template/node.json5 >/etc/meshnode/own/node.json5
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /var/lib/meshnode }
            - { name: configuration, mountPath: /etc/meshnode }
            - { name: template, mountPath: /run/template, readOnly: true }
            - { name: invitation, mountPath: /run/invitation, readOnly: true }
            - { name: site, mountPath: /run/site, readOnly: true }
      containers:
        - name: meshnode
          image: registry.example.org/meshnode:0.6.0 # CHANGE
          args: [serve, --config, /etc/meshnode/own/node.json5]
          ports:
            - { name: api, containerPort: 8101 }
            - { name: mesh, containerPort: 8201 }
          securityContext: *restricted
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 2Gi }
          startupProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
            periodSeconds: 1
            # A start checks every database, which takes minutes for gigabytes.
            failureThreshold: 1800
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 10
            failureThreshold: 6
          volumeMounts:
            - { name: state, mountPath: /var/lib/meshnode }
            - { name: configuration, mountPath: /etc/meshnode, readOnly: true }
      volumes:
        - name: configuration
          emptyDir: { medium: Memory }
        - name: template
          configMap: { name: meshnode }
        - name: site
          secret: { secretName: meshnode-site }
        - name: invitation
          secret: { secretName: meshnode-invitation, optional: true }
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        # Use a local or block volume: NFS and other shared file systems corrupt databases.
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: meshnode
  labels: { app.kubernetes.io/name: meshnode }
spec:
  selector: { app.kubernetes.io/name: meshnode }
  ports:
    - { name: api, port: 8101, targetPort: api }
---
# Each node's mesh port: plain TCP, since the node does TLS itself. Other nodes need it also while this one starts or stops.
apiVersion: v1
kind: Service
metadata:
  name: meshnode-a1
  labels: { app.kubernetes.io/name: meshnode }
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: meshnode-0 }
  ports:
    - { name: mesh, port: 8201, targetPort: mesh }
---
apiVersion: v1
kind: Service
metadata:
  name: meshnode-a2
  labels: { app.kubernetes.io/name: meshnode }
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: meshnode-1 }
  ports:
    - { name: mesh, port: 8201, targetPort: mesh }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshnode
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: meshnode }
