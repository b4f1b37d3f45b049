#!/usr/bin/env bash
# hashicorp/memberlist v0.7.0 and hashicorp/raft v1.7.3 can't be in one program. memberlist requires
# hashicorp/go-metrics v0.7.0, which no longer has the package compat that this raft imports.
#
# Output on 2026-12-27:
#	raft v1.7.3: go-metrics/compat is missing
#	raft v1.8.0: builds
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat > both.go <<'GO'
package both

import (
	_ "github.com/hashicorp/memberlist"
	_ "github.com/hashicorp/raft"
)
GO
go mod init finding >/dev/null 2>&1
out=$(for raft in v1.7.3 v1.8.0; do
	go mod edit -require github.com/hashicorp/memberlist@v0.7.0 -require "github.com/hashicorp/raft@$raft"
	if go build -mod=mod . 2>errors; then
		echo "raft $raft: builds"
	elif grep -q 'does not contain package github.com/hashicorp/go-metrics/compat' errors; then
		echo "raft $raft: go-metrics/compat is missing"
	else
		cat errors
	fi
done)
echo "$out"
[ "$out" = 'raft v1.7.3: go-metrics/compat is missing
raft v1.8.0: builds' ]
