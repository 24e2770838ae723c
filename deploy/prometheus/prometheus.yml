# Scrapes one cluster. The alerts and the dashboard treat each job whose name begins with "phxqueue" as a cluster.
rule_files: [alerts.yml]

scrape_configs:
  - job_name: phxqueue
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: ca.crt
    authorization:
      # phxqueue key create prometheus --monitor '*' > prometheus.key
      credentials_file: prometheus.key
    static_configs:
      - targets: ["db1:7400", "db2:7400", "db3:7400"]
