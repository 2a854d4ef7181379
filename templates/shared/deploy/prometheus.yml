# Every node knows the admin ports of all others, so one name leads to all of them.
scrape_configs:
  - job_name: rpcnet
    scrape_interval: 15s
    http_sd_configs:
      # This is the name in compose.yaml. In Kubernetes, add the namespace of the nodes: http://cluster.default.svc:9700/sd
      - url: http://cluster:9700/sd
        refresh_interval: 15s
rule_files: [alerts.yml]
