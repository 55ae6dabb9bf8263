# For prometheus.yml. List every server with its httpPort, which is listenPort + 3 by default.
# The alert rules need job names that begin with "skua".
scrape_configs:
  - job_name: skua-broker
    scrape_interval: 15s
    static_configs:
      - targets: ["127.0.0.1:10914"]
  - job_name: skua-namesrv
    scrape_interval: 15s
    static_configs:
      - targets: ["127.0.0.1:9879"]
  # `skua console` exports the findings of the doctor. Remove this job if you run no console.
  # A console with an account needs --metrics-listen, and that address here.
  - job_name: skua-console
    scrape_interval: 15s
    static_configs:
      - targets: ["127.0.0.1:8088"]
