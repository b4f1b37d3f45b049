#!/usr/bin/env bash
# When Docker Compose 2.26.1 or 5.6.0 scales a service down, it doesn't prefer the replicas that have stopped. With
# replica 1 stopped and replica 2 running, it removes replica 2, and starts replica 1 again. "docker compose rm -f"
# before the command avoids that. This script needs Docker and a static busybox.
#
# Output on 2027-01-03, with both versions:
#	before: web-1 exited, web-2 running
#	after: web-1 running
set -euo pipefail
dir=$(mktemp -d)
export COMPOSE_PROJECT_NAME=finding$$
trap 'docker compose down -t 0 --rmi all >/dev/null 2>&1; rm -rf "$dir"' EXIT
cd "$dir"

cp "$(command -v busybox)" .
tar c busybox | docker import - $COMPOSE_PROJECT_NAME >/dev/null
cat >compose.yaml <<YAML
services:
  web: {image: $COMPOSE_PROJECT_NAME, command: [/busybox, sleep, "100"], network_mode: none, stop_grace_period: 0s}
YAML
replicas() { docker compose ps -a --format '{{.Name}} {{.State}}' | cut -d- -f2- | sort | paste -sd, | sed 's/,/, /'; }

docker compose up -d --scale web=2 >/dev/null 2>&1
docker stop $COMPOSE_PROJECT_NAME-web-1 >/dev/null
echo "before: $(replicas)"
docker compose up -d --no-recreate --scale web=1 >/dev/null 2>&1
echo "after: $(replicas)"
[ "$(replicas)" = "web-1 running" ]
