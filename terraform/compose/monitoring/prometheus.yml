global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [/etc/kai/kai.rules.yml]
scrape_configs:
  - job_name: kai
    # prometheus.sh writes this file. It is empty if the nodes have no tokens.
    authorization: {credentials_file: /tmp/kai-read-token}
    static_configs:
      - targets: ["kai-1:11214", "kai-2:11214", "kai-3:11214"]
