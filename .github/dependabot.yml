version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule: { interval: weekly }
    groups:
      # Updates of these can change which errors Kai sees, or what is on its disks. Read their changes first, and run
      # the shards disk, signals, e2e-backup and e2e-upgrade. Badger and memberlist get pull requests of their own.
      cloud:
        patterns: ["gocloud.dev", "github.com/aws/*", "cloud.google.com/*", "google.golang.org/api"]
      telemetry:
        patterns: ["go.opentelemetry.io/*", "github.com/prometheus/*"]
      others:
        patterns: ["*"]
        exclude-patterns: ["github.com/dgraph-io/*", "github.com/google/flatbuffers", "github.com/hashicorp/memberlist"]

  # These modules hold only checks and their tools.
  - package-ecosystem: gomod
    directories:
      - /.ci/compat
      - /.ci/overlay
      - /.ci/testrun
      - /backup/servers
      - /node/e2e/clients/gomemcache
      - /telemetry/dashboards/generate
      - /telemetry/jaeger
      - /terraform/kubernetes/check
    schedule: { interval: monthly }
    groups:
      tools:
        patterns: ["*"]

  - package-ecosystem: npm
    directories: [/node/internal/ops/web/ui, /node/e2e/clients]
    schedule: { interval: monthly }
    groups:
      tools:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    groups:
      actions:
        patterns: ["*"]
