#!/bin/sh
# Replaces the pods that lack the StatefulSet's latest revision. It evicts them instead of deleting them, so the
# disruption budget keeps a ready pod running while another one is unready. Arguments go to kubectl:
#
#   sh rollout.sh --namespace payments
set -eu

# The script gives up after this many rounds. It is safe to run it again.
rounds=${ROLLOUT_ROUNDS:-180}
pause_s=${ROLLOUT_PAUSE_S:-10}
fields='{.metadata.namespace},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision}'
fields="$fields,{.spec.replicas},{.status.updatedReplicas},{.status.availableReplicas}"

while [ "$rounds" -gt 0 ]; do
  rounds=$((rounds - 1))
  state=$(kubectl "$@" get statefulset phxqueue -o "jsonpath=$fields")
  IFS=, read -r namespace generation observed revision replicas updated available <<EOF
$state
EOF
  # The status describes an older revision until the controller has seen the change.
  if [ "$generation" = "$observed" ]; then
    selector="app.kubernetes.io/name=phxqueue,statefulset.kubernetes.io/pod-name,controller-revision-hash!=$revision"
    outdated=$(kubectl "$@" get pods -l "$selector" -o 'jsonpath={.items[*].metadata.name}')
    if [ -z "$outdated" ] && [ "$updated" = "$replicas" ] && [ "$available" = "$replicas" ]; then
      echo "All $replicas pods run $revision."
      exit 0
    fi
    for pod in $outdated; do
      eviction='{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'$pod'"}}'
      path=/api/v1/namespaces/$namespace/pods/$pod/eviction
      if answer=$(echo "$eviction" | kubectl "$@" create --raw "$path" -f - 2>&1); then
        echo "Replacing $pod."
        break
      fi
      case $answer in
        *TooManyRequests* | *'disruption budget'* | *NotFound*) echo "$pod waits until the other pods are ready." ;;
        *) echo "$answer" >&2 && exit 1 ;;
      esac
    done
  fi
  sleep "$pause_s"
done
echo 'The rollout has not finished. Look for an unready pod, and then run this script again.' >&2
exit 1
