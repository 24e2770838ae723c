#!/bin/sh
# Replaces the pods that lack the StatefulSet's latest revision. A pod goes once all others have been ready for
# minReadySeconds. It is evicted instead of deleted, so the disruption budget applies too. Arguments go to kubectl:
#
#   sh rollout.sh --namespace payments
set -eu

name=${ROLLOUT_NAME:-phxqueue}
# The script gives up after this many rounds. It is safe to run it again.
rounds=${ROLLOUT_ROUNDS:-180}
pause_s=${ROLLOUT_PAUSE_S:-10}
fields='{.metadata.namespace},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision}'
fields="$fields,{.spec.replicas},{.status.updatedReplicas},{.status.availableReplicas}"
# One word for each pod, such as phxqueue-0=True if it is ready.
pod_fields='{range .items[*]}{.metadata.name}={.status.conditions[?(@.type=="Ready")].status} {end}'
# One line for each pod, such as "False 0 3" if it is unready and a container has restarted three times.
restart_fields='{range .items[*]}{.status.conditions[?(@.type=="Ready")].status} {.status..restartCount}{"\n"}{end}'
unset at_start

# Whether a pod with the latest revision is unready and has restarted more than once.
revision_crashes() {
  echo "$restarts" | grep -v '^True' | grep -Eq '[2-9]|[0-9]{2}'
}

# Whether the pod that such a word describes may be replaced now.
may_go() {
  others=${available:-0}
  if [ "${1#*=}" = True ]; then
    others=$((others - 1))
  else
    # No node is ready without a majority, so pods that were broken from the start cannot wait for each other.
    case $at_start in *"${1%=*}=True"*) ;; *) revision_crashes || return 0 ;; esac
  fi
  # If the sum differs, the status lags behind the pods.
  [ $((${updated:-0} + $(echo "$outdated" | wc -w))) -eq "$replicas" ] && [ "$others" -eq $((replicas - 1)) ]
}

while [ "$rounds" -gt 0 ]; do
  rounds=$((rounds - 1))
  state=$(kubectl "$@" get statefulset "$name" -o "jsonpath=$fields")
  IFS=, read -r namespace generation observed revision replicas updated available <<EOF
$state
EOF
  # The status describes an older revision until the controller has seen the change.
  if [ "$generation" = "$observed" ]; then
    selector="app.kubernetes.io/name=$name,statefulset.kubernetes.io/pod-name"
    outdated=$(kubectl "$@" get pods -l "$selector,controller-revision-hash!=$revision" -o "jsonpath=$pod_fields")
    restarts=$(kubectl "$@" get pods -l "$selector,controller-revision-hash=$revision" -o "jsonpath=$restart_fields")
    at_start=${at_start-$outdated}
    if [ -z "$outdated" ] && [ "$updated" = "$replicas" ] && [ "$available" = "$replicas" ]; then
      echo "All $replicas pods run $revision."
      exit 0
    fi
    for word in $outdated; do
      pod=${word%=*}
      if ! may_go "$word"; then
        echo "$pod waits until the other pods are available."
        continue
      fi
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
