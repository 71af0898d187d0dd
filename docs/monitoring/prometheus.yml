# Scrapes a fleet from `vedette init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --tls`.
# Paths are relative to this file. See "Prometheus" in docs/monitoring.md for the files to copy.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files:
  - vedette.rules.yml
scrape_configs:
  - job_name: vedette
    basic_auth: { username: metrics, password_file: vedette-metrics.pass }
    # Remove these two lines for a fleet without TLS.
    scheme: https
    tls_config: { ca_file: vedette-ca.crt }
    static_configs:
      # The `http` address of every sentinel.
      - targets: ["10.0.0.1:26380", "10.0.0.2:26380", "10.0.0.3:26380"]
        # Each fleet needs its own value. For a second fleet, copy this job under a name such as vedette-staging.
        labels: { fleet: production }
  # Uncomment this job for a fleet with transparent proxies.
  # - job_name: vedette-proxy
  #   static_configs:
  #     - targets: ["10.0.0.1:26378", "10.0.0.2:26378", "10.0.0.3:26378"]
  #       labels: { fleet: production }
