# The Prometheus server of docker-compose.yml.
apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    jsonData:
      # Must equal scrape_interval, because Grafana derives $__rate_interval from it.
      timeInterval: 15s
