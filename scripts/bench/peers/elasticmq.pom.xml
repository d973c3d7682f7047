<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Downloads ElasticMQ's jars: mvn -f elasticmq.pom.xml dependency:copy-dependencies -DoutputDirectory=bin/elasticmq -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>tidemark</groupId>
  <artifactId>elasticmq</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.elasticmq</groupId>
      <artifactId>elasticmq-server_2.13</artifactId>
      <version>1.7.1</version>
    </dependency>
  </dependencies>
</project>
