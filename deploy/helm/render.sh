#!/bin/sh
# Prints the plain manifest. After a change of the chart, run:
#
#   sh deploy/helm/render.sh > deploy/kubernetes/phxqueue.yaml
set -eu

objects=$(helm template phxqueue "$(dirname "$0")/phxqueue" --kube-version 1.27.0 \
  --set adminKey.existingSecret=phxqueue-admin,tls.existingSecret=phxqueue-tls \
  -s templates/services.yaml -s templates/disruption-budget.yaml -s templates/statefulset.yaml)
echo '# Three nodes with TLS and API keys. Set the image and create the two Secrets first: see docs/operations/deployment.md.'
echo '# deploy/helm/render.sh generates this file from the chart.'
printf '%s\n' "$objects" | sed '1d; /^# Source:/d; /^$/d'
