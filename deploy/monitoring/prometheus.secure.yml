# Prometheus configuration for a cluster with TLS and authentication, such as that of docker-compose.secure.yml. The token needs only the
# describe permission on the cluster. See prometheus.yml for runbook links.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: tidemark
    scheme: https
    tls_config:
      ca_file: /certs/ca.pem
    authorization:
      credentials_file: /certs/prometheus.token
    static_configs:
      - targets: [tidemark-1:9092, tidemark-2:9092, tidemark-3:9092]
        labels:
          cluster: tidemark
