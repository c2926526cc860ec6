# The configuration of the Prometheus in compose.yaml.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: muster-etcd # the dashboards of both muster and etcd select this name
    static_configs:
      - targets: ["m1:2381", "m2:2381", "m3:2381"]
