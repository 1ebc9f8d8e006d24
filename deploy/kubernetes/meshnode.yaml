# One node of a site. First create a secret with the invitation, which is used once.
#   kubectl create secret generic meshnode-invitation --from-file=token=INVITATION
#   kubectl apply -f meshnode.yaml
# Change what is marked CHANGE. docs/serve/install.md explains it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshnode
  labels: { app.kubernetes.io/name: meshnode }
data:
  # After a change, wait until the pod sees it, which takes a minute or two. Then: kubectl exec meshnode-0 -- kill -HUP 1
  node.json5: |
    {
      federation: "mesh.example.org", // CHANGE: as in the invitation
      site: "site-a", // CHANGE
      node: "a1",
      listen: { api: "0.0.0.0:8101", mesh: "0.0.0.0:8201" },
      advertise: {
        api: "https://models.site-a.example.org", // CHANGE
        mesh: "https://mesh.site-a.example.org:8201", // CHANGE: where other sites reach the service meshnode-mesh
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
  # One process owns a node's state. For more nodes, create more StatefulSets, each with its own name.
  replicas: 1
  serviceName: meshnode
  selector:
    matchLabels: { app.kubernetes.io/name: meshnode }
  template:
    metadata:
      labels: { app.kubernetes.io/name: meshnode }
    spec:
      automountServiceAccountToken: false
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
          image: registry.example.org/meshnode:0.5.0 # CHANGE
          # Joins once; the files it creates stay on the volume.
          command:
            - /bin/sh
            - -ec
            - |
              [ -e /var/lib/meshnode/node/node.json5 ] ||
                meshnode federation join - --directory /var/lib/meshnode/node --node a1 \
                  --advertise-mesh mesh.site-a.example.org:8201 </run/invitation/token # CHANGE
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /var/lib/meshnode }
            - { name: invitation, mountPath: /run/invitation, readOnly: true }
      containers:
        - name: meshnode
          image: registry.example.org/meshnode:0.5.0 # CHANGE
          args: [serve, --config, /etc/meshnode/node.json5]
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
          lifecycle:
            # The cluster keeps sending new connections for a moment after it has decided to stop a pod.
            preStop: { exec: { command: [sleep, "5"] } }
          volumeMounts:
            - { name: state, mountPath: /var/lib/meshnode }
            - { name: configuration, mountPath: /etc/meshnode, readOnly: true }
      volumes:
        - name: configuration
          configMap: { name: meshnode }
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
# Other sites' nodes: plain TCP to the node, which does TLS itself.
apiVersion: v1
kind: Service
metadata:
  name: meshnode-mesh
  labels: { app.kubernetes.io/name: meshnode }
spec:
  type: LoadBalancer
  selector: { app.kubernetes.io/name: meshnode }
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
