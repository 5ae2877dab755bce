# The settings of the OpenTelemetry Collector in the layer `traces`. It passes the spans on to the tests' receiver.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 127.0.0.1:${env:COLLECTOR_PORT}
        tls: { cert_file: server.pem, key_file: server.key, client_ca_file: ca.pem }
exporters:
  otlp_grpc:
    endpoint: 127.0.0.1:${env:RECEIVER_PORT}
    tls: { cert_file: exporter.pem, key_file: exporter.key, ca_file: ca.pem }
service:
  telemetry:
    metrics: { level: none }
  pipelines:
    traces: { receivers: [otlp], exporters: [otlp_grpc] }
