# A Prometheus configuration for one muster cluster. Keep alerts.yaml in the same directory.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

# To be notified of alerts, name your Alertmanager:
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: [127.0.0.1:9093]

scrape_configs:
  # Add one job for each cluster. muster's alerts select jobs with "muster" in their name.
  # etcd's alerts and dashboard select jobs with "etcd" in their name. This name suits both.
  - job_name: muster-etcd
    static_configs:
      # Replace these with the --listen-metrics addresses of your members.
      - targets:
          - 127.0.0.1:2381
          - 127.0.0.2:2381
          - 127.0.0.3:2381
    # Unless those addresses begin with http://, they use TLS if the client port does:
    # scheme: https
    # tls_config:
    #   ca_file: ca.pem # with a token, the output of `muster cert ca`
    #   cert_file: prometheus.pem # only with --tls-ca
    #   key_file: prometheus-key.pem
