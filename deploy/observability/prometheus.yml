# Prometheus configuration for three nodes. Copy it and alerts.yml to /etc/prometheus. See docs/reference/metrics.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: flockmq
    # A token with the API role `read`. Remove this block if the nodes have no tokens.
    authorization:
      credentials_file: flockmq-token
    # If the nodes have `api.tls`:
    # scheme: https
    # tls_config: { ca_file: flockmq-ca.pem }
    static_configs:
      # `api.host` and `api.port` of every node, regardless of its node roles.
      - targets: ['node-1:8091', 'node-2:8091', 'node-3:8091']
