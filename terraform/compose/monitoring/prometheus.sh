#!/bin/sh
# Starts Prometheus with the given flags. Its configuration cannot read variables, so the token goes into a file.
set -eu

refuse() {
  echo "$1" >&2
  exit 2
}
[ "${NODES_EXPORT_TRACES:-}" ] ||
  refuse "With --profile the nodes export no traces. Start with COMPOSE_PROFILES=monitoring instead."
tokens=${KAI_ADMIN_READ_TOKEN:-}
[ "$tokens" ] || [ -z "${NODES_HAVE_ADMIN_TOKEN:-}" ] ||
  refuse "KAI_ADMIN_TOKEN protects /metrics, and Prometheus is not given that token. Set KAI_ADMIN_READ_TOKEN too."

(umask 077 && printf %s "${tokens%%,*}" >/tmp/kai-read-token)
exec prometheus "$@"
