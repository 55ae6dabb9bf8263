<?xml version="1.0" encoding="UTF-8"?>
<!-- Resolves the official RocketMQ components from Maven Central, one module for each set of jars.
     `mvn package` copies every set to interop/.cache/<module>/lib; nothing is compiled here. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>skua.interop</groupId>
  <artifactId>interop</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <modules>
    <module>client-5.5.0</module>
    <module>client-4.9.8</module>
    <module>quickstart</module>
    <module>server</module>
    <module>server-4.9.8</module>
  </modules>

  <build>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.8.1</version>
        <executions>
          <execution>
            <id>lib</id>
            <phase>package</phase>
            <goals><goal>copy-dependencies</goal></goals>
            <configuration>
              <includeScope>runtime</includeScope>
              <outputDirectory>${project.basedir}/../../.cache/${project.artifactId}/lib</outputDirectory>
            </configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
