# OpenShift, beside meshnode.yaml: clients connect through a route. The default restricted-v2 policy is enough for the pod.
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  name: meshnode
  annotations:
    # Responses may take minutes to start.
    haproxy.router.openshift.io/timeout: 10m
spec:
  host: models.site-a.example.org # CHANGE
  to: { kind: Service, name: meshnode }
  port: { targetPort: api }
  tls:
    # The router presents its own certificate, and verifies the node against the federation's root.
    termination: reencrypt
    insecureEdgeTerminationPolicy: None
    destinationCACertificate: | # CHANGE: the node's ca.pem
      -----BEGIN CERTIFICATE-----
      -----END CERTIFICATE-----
---
# Other sites' nodes, where there is no load balancer for TCP: the router passes their TLS through, routed by SNI.
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  name: meshnode-a1
spec:
  host: a1.site-a.example.org # CHANGE; then advertise.mesh ends with :443
  to: { kind: Service, name: meshnode-a1 }
  port: { targetPort: mesh }
  tls: { termination: passthrough }
---
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  name: meshnode-a2
spec:
  host: a2.site-a.example.org # CHANGE; then advertise.mesh ends with :443
  to: { kind: Service, name: meshnode-a2 }
  port: { targetPort: mesh }
  tls: { termination: passthrough }
