# Loads the dashboards from the directory at which docker-compose.yml mounts them.
apiVersion: 1
providers:
  - name: tidemark
    folder: tidemark
    type: file
    options:
      path: /etc/grafana/dashboards
