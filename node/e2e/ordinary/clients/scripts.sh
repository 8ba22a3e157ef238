#!/usr/bin/env bash
# Writes as shell scripts do; see ../worker_test.go. The argument is the habit.
set -u
trap '' PIPE # a reset connection fails the request, not the worker

echo ready
while read -ra words; do
  host=${words[0]} port=${words[1]} keys=("${words[@]:2}") commands='' stored=()
  for key in "${keys[@]}"; do
    commands+="set $key 0 0 ${#key}"$'\r\n'"$key"$'\r\n'
  done
  case $1 in
  script)
    if printf %s "$commands" 2>/dev/null >"/dev/tcp/$host/$port"; then stored=("${keys[@]}"); fi
    ;;
  netcat)
    mapfile -t replies < <(nc -N -w 5 "$host" "$port" <<<"${commands%$'\n'}")
    for i in "${!keys[@]}"; do
      if [[ ${replies[i]:-} == $'STORED\r' ]]; then stored+=("${keys[i]}"); fi
    done
    ;;
  esac
  echo "${stored[*]}"
done
