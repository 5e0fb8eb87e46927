# Enables TLS for client and peer connections of the nodes in kubernetes.yaml. Apply this file before kubernetes.yaml.
# The secret resplock-tls must contain the certificate, private key and CA certificate, under cert-manager's key names.
# The certificate must cover the service's names and each node's host name in the member list, because clients can be
# redirected from one node to another.
# To create the secret with test certificates, replace `default` with your namespace and run:
# resplock certs certs --host resplock --host resplock.default --host resplock.default.svc \
#     --host resplock-0.resplock-nodes.default.svc --host resplock-1.resplock-nodes.default.svc \
#     --host resplock-2.resplock-nodes.default.svc
# kubectl create secret generic resplock-tls --from-file=tls.crt=certs/server.crt \
#     --from-file=tls.key=certs/server.key --from-file=ca.crt=certs/ca.crt
apiVersion: v1
kind: ConfigMap
metadata:
  name: resplock-tls
  labels: { app: resplock }
data:
  RESPLOCK_TLS_PORT: "7380"
  RESPLOCK_TLS_CERT_FILE: /tls/tls.crt
  RESPLOCK_TLS_KEY_FILE: /tls/tls.key
  RESPLOCK_TLS_CA_CERT_FILE: /tls/ca.crt
  RESPLOCK_TLS_AUTH_CLIENTS: "no" # clients use a password; "yes" also requires a client certificate
  RESPLOCK_TLS_CLUSTER: "yes" # replaces the cluster secret
  # The plaintext port stays open for existing clients. Once they all use TLS, close it, and restart the nodes:
  # RESPLOCK_PORT: "0"
