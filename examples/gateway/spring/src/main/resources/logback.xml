<!-- No log: the result and exceptions are all that this prints. -->
<configuration>
  <root level="off"/>
</configuration>
