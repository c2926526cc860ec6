{{/*
Refuses an upgrade that would delete a ready pod while other members are down or leaving.
The argument lists the root context and the checksum of the new pod template.

With the Parallel policy, the StatefulSet controller replaces pods from the highest ordinal down,
and waits only for the higher ones. So a rollout is safe if the pods that are not ready come first.
`helm template` sees no cluster and refuses nothing. The members then protect the quorum by
delaying their stop.
*/}}
{{- define "muster.checkRollout" }}
{{- $root := first . }}
{{- $name := include "muster.name" $root }}
{{- $replicas := int $root.Values.replicas }}
{{- $set := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name }}
{{- $changed := ne (last .) (dig "metadata" "annotations" "checksum/pod-template" "" $set) }}
{{- if and $set $changed (ne $set.spec.updateStrategy.type "OnDelete") }}
  {{- $unready := list }}
  {{- $restarted := "" }}
  {{- $blockers := list }}
  {{- $count := int (max $set.spec.replicas (dig "status" "replicas" 0 $set)) }}
  {{- range $i := until $count }}
    {{- $podName := printf "%s-%d" $name (add $i (dig "spec" "ordinals" "start" 0 $set)) }}
    {{- $pod := lookup "v1" "Pod" $root.Release.Namespace $podName }}
    {{- $ready := false }}
    {{- range dig "status" "conditions" list $pod }}
      {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
        {{- $ready = true }}
      {{- end }}
    {{- end }}
    {{- if not $ready }}
      {{- $unready = append $unready $podName }}
    {{- else if lt $i $replicas }}
      {{- $restarted = $podName }}
      {{- $blockers = $unready }}
    {{- end }}
  {{- end }}
  {{- if $blockers }}
    {{- $kubectl := print "  kubectl -n " $root.Release.Namespace }}
    {{- fail (join "\n" (list
      (printf "this upgrade would restart %s and could cost the quorum, because these pods are not ready: %s." $restarted (join ", " $blockers))
      "Upgrade when they are ready. If they need the upgrade to become ready, turn off automatic restarts:"
      (cat $kubectl "patch statefulset" $name `-p '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'`)
      "Then upgrade, and replace these pods:"
      (cat $kubectl "delete pod" (join " " $blockers))
      "When they are ready, let the others restart:"
      (cat $kubectl "patch statefulset" $name `-p '{"spec":{"updateStrategy":null}}'`))) }}
  {{- else if and $restarted (lt $replicas $count) (or (eq $replicas 1) $unready) }}
    {{- fail (cat "this upgrade would restart" $restarted "while other members are being removed, and could cost the quorum."
      "Change only replicas first, and upgrade when the surplus pods are gone") }}
  {{- end }}
{{- end }}
{{- end }}
