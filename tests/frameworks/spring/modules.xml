<!-- Builds the package and the driver together, so that neither is installed into the local repository. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>pactum</groupId>
  <artifactId>modules</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <modules>
    <module>package</module>
    <module>driver</module>
  </modules>
</project>
