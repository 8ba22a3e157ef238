# Functions shared by .ci/run and .ci/full.
# shellcheck shell=bash

# need COMMAND:PACKAGE...: installs the Debian package of each missing command. Without root or apt-get it only warns,
# and the tests that need the command are skipped.
need() {
  local pair log missing=()
  for pair; do
    command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}")
  done
  ((${#missing[@]})) || return 0
  if [[ $(id -u) != 0 ]] || ! command -v apt-get >/dev/null; then
    echo "SKIPPED: checks that need ${missing[*]}; install these packages to run them" >&2
    return 0
  fi
  echo "installing ${missing[*]}"
  apt-get update -qq || true # a failure matters only if the installation fails too
  log=$(DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" 2>&1) || {
    echo "$log" >&2
    return 1
  }
}

results=() failures=0

# step COMMAND...: runs a command and records its result and time. A failure does not stop later steps.
step() {
  local start=$SECONDS status=ok line title=$*
  echo "=== $title"
  "$@" || { status=FAIL failures=$((failures + 1)); }
  printf -v line '%-4s %5d s  %s' "$status" $((SECONDS - start)) "${title:0:80}"
  echo "=== $line"
  results+=("$line")
}

# summary: prints every step, and fails if any step failed.
summary() {
  printf '\n=== Summary (%d min %d s)\n' $((SECONDS / 60)) $((SECONDS % 60))
  printf '%s\n' "${results[@]}"
  echo "steps: $((${#results[@]} - failures)) passed, $failures failed"
  ((failures == 0))
}
