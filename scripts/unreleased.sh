#!/usr/bin/env bash
# Prints what CHANGELOG.md has under Unreleased, as one line with single spaces.
set -euo pipefail
cd "$(dirname "$0")/.."

awk '/^## / { unreleased = $0 == "## [Unreleased]"; next } unreleased' CHANGELOG.md | tr -s ' \n' ' '
