<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Downloads PerfTest's jars: mvn -f perf-test.pom.xml dependency:copy-dependencies -DoutputDirectory=bin/perf-test -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>tidemark</groupId>
  <artifactId>perf-test</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>com.rabbitmq</groupId>
      <artifactId>perf-test</artifactId>
      <version>2.22.1</version>
    </dependency>
  </dependencies>
</project>
