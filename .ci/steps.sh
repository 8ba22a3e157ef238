# Functions shared by .ci/run and .ci/full.
# shellcheck shell=bash

# The same flags as in the Makefile, so that every step shares one build cache.
GOFLAGS="-tags=disable_grpc_modules -trimpath $(go env GOFLAGS)"
CI_RESULTS=$(mktemp -d) # bin/testrun records every test's result here
export CGO_ENABLED=0 GOFLAGS CI_RESULTS
lane=
trap '[[ -z $lane ]] || kill -- "-$lane"; rm -rf "$CI_RESULTS"' EXIT

# need COMMAND:PACKAGE...: installs the Debian package of each missing command, which takes root and apt-get.
need() {
  local pair log missing=()
  for pair; do
    command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}")
  done
  ((${#missing[@]})) || return 0
  if [[ $(id -u) != 0 ]] || ! command -v apt-get >/dev/null; then
    echo "these Debian packages are missing; install them, or run this as root on Debian: ${missing[*]}" >&2
    return 1
  fi
  echo "installing ${missing[*]}"
  apt-get update -qq || true # a failure matters only if the installation fails too
  log=$(DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" 2>&1) || {
    echo "$log" >&2
    return 1
  }
  go clean -testcache # go test would repeat the results of tests that skipped for lack of these packages
}

# step COMMAND...: runs a command and records its result and times. A failure does not stop later steps.
# With DRY_RUN=1 it only prints the command.
step() {
  local start=$SECONDS status=ok title=$* times=$CI_RESULTS/times.$BASHPID TIMEFORMAT='%0R %0U %0S' wall user system
  echo "=== $title"
  [[ -z ${DRY_RUN:-} ]] || set -- true
  # The subshell keeps the CPU time of a background lane out of this step's.
  (time "$@" 2>&3 3>&-) 3>&2 2>"$times" || status=FAIL
  read -r wall user system < <(tail -n 1 "$times") || true
  printf '%-4s %6d %6d %6d  %s\n' "$status" "$start" "$wall" $((user + system)) "${title:0:80}" >>"$CI_RESULTS/steps"
  echo "=== $status after $wall s: $title"
}

# background COMMAND...: starts a lane of steps beside the following ones. Its output appears at finish_background.
background() {
  set -m # gives the lane a process group, which the trap can stop
  "$@" </dev/null >"$CI_RESULTS/lane.log" 2>&1 &
  lane=$!
  set +m
}

finish_background() {
  local status=0
  echo "=== waiting for the background steps"
  wait "$lane" || status=$?
  lane=
  cat "$CI_RESULTS/lane.log"
  ((status == 0)) || step false "the background steps ended with status $status"
}

# summary: prints every step, and fails if any step failed.
summary() {
  printf '\n=== Summary (%d min %d s)\n' $((SECONDS / 60)) $((SECONDS % 60))
  sort -s -n -k2,2 "$CI_RESULTS/steps" | awk '
    BEGIN { print "      start   wall    CPU  (seconds)" }
    { print; cpu += $4; failed += $1 != "ok" }
    END { printf "%25d  in total\nsteps: %d passed, %d failed\n", cpu, NR - failed, failed; exit failed > 0 }'
}
