# The settings of one node (docs/configuration.md). Install this file as /etc/tidemark/<node id>.yaml.

# The address of this node. Each node on a machine needs its own port.
listen: db1:9092
# The name of this machine. Replicas of a partition are placed in different racks.
rack: db1
# Run one controller per machine. Further nodes on the same machine have only the broker role.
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
