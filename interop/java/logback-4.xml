<?xml version="1.0" encoding="UTF-8"?>
<!-- As logback.xml, for RocketMQ 4, whose logback has its usual package names. -->
<configuration>
  <statusListener class="ch.qos.logback.core.status.NopStatusListener"/>
  <appender name="FILE" class="ch.qos.logback.core.FileAppender">
    <file>${interop.log}</file>
    <encoder>
      <pattern>%d{HH:mm:ss.SSS} %p %logger %t - %m%n</pattern>
    </encoder>
  </appender>
  <root level="${interop.level:-INFO}">
    <appender-ref ref="FILE"/>
  </root>
</configuration>
