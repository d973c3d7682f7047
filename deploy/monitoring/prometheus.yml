# Prometheus configuration for the three nodes of docker-compose.yml. For another cluster, change the targets and the cluster label.
# A cluster with TLS and authentication needs prometheus.secure.yml instead.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
  # To turn the runbook_url of each alert into a link, set this label to the URL under which you serve tidemark's files, with a trailing
  # slash. Without it, runbook_url is a path such as docs/operations/cluster-alerts.md#node-down.
  # external_labels:
  #   tidemark_docs_url: https://git.example.com/tidemark/blob/main/

rule_files: [alerts.yml]

scrape_configs:
  - job_name: tidemark
    static_configs:
      - targets: [tidemark-1:9092, tidemark-2:9092, tidemark-3:9092]
        labels:
          cluster: tidemark
