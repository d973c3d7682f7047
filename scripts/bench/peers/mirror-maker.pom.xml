<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Downloads MirrorMaker 2, in the latest release for which Maven Central has it. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>tidemark</groupId>
  <artifactId>mirror-maker</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror</artifactId>
      <version>4.3.2</version>
    </dependency>
  </dependencies>
</project>
