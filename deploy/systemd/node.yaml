# The settings of one machine (docs/reference/settings.md). Install this file as /etc/tidemark/<node id>.yaml.

# The address of the first node. Additional nodes use the following ports.
listen: db1:9092
# Runs three nodes per five CPU cores (docs/operations/cores.md).
cores: all
# The name of this machine, or of its rack or zone. Replicas of a partition are placed in different racks.
rack: db1
# The roles of the first node. Additional nodes have only the broker role.
roles: broker,controller

# The remaining settings are the same on all nodes.
voters: 1@db1:9092,2@db2:9092,3@db3:9092
tls:
  ca: /etc/tidemark/certs/ca.pem
  cert: /etc/tidemark/certs/node.pem
  key: /etc/tidemark/certs/node.key
  client_auth: want
auth:
  mode: required
  cluster_secret_file: /etc/tidemark/certs/cluster.secret
