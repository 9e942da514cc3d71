# A complete Prometheus configuration for an Ashlar cluster on this machine. docs/reference/alerts.md adapts it to several hosts.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - ashlar-alerts.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

scrape_configs:
  # The rules and the boards expect this job name.
  - job_name: ashlar
    # List every metadata node, so that discovery survives the loss of one. `ashlar metrics` prints the URLs.
    http_sd_configs:
      - url: http://127.0.0.1:9747/targets
        refresh_interval: 15s
