apiVersion: 1
datasources:
  - name: Prometheus
    uid: kai-prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    jsonData:
      timeInterval: 5s # the scrape interval
      exemplarTraceIdDestinations:
        # Grafana expands environment variables in this file; $$ is a literal dollar sign.
        - name: trace_id
          url: /d/kai-traces?var-trace_id=$${__value.raw}
          urlDisplayLabel: Show this trace
  - name: Jaeger
    uid: kai-jaeger
    type: jaeger
    access: proxy
    url: http://jaeger:16686
