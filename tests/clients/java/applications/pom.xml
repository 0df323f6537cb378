<?xml version="1.0" encoding="UTF-8"?>
<!-- Adds Kafka Streams to the jars of ../pom.xml. Only the long tests need them. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>chronik</groupId>
  <artifactId>kafka-test-applications</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <parent>
    <groupId>chronik</groupId>
    <artifactId>kafka-test-tools</artifactId>
    <version>1</version>
  </parent>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-streams</artifactId>
      <version>${kafka.version}</version>
    </dependency>
  </dependencies>
</project>
