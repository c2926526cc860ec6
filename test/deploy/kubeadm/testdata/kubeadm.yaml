# The tests append this to the ClusterConfiguration of the manual.
kubernetesVersion: v$VERSION
# When the store is replaced, the kubelet waits for a request to time out. When the API server is
# replaced, it waits for the watches to end. The defaults would add a minute to each upgrade.
apiServer:
  extraArgs:
    - {name: request-timeout, value: 10s}
    - {name: shutdown-send-retry-after, value: "true"}
  extraVolumes: [{name: programs, hostPath: /work, mountPath: /work, readOnly: true}]
controllerManager:
  extraVolumes: [{name: programs, hostPath: /work, mountPath: /work, readOnly: true}]
scheduler:
  extraVolumes: [{name: programs, hostPath: /work, mountPath: /work, readOnly: true}]
dns: {disabled: true}
proxy: {disabled: true}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failSwapOn: false
oomScoreAdj: 0 # root may lack CAP_SYS_RESOURCE
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100 # images can't be pulled again
evictionHard: {memory.available: "0%"}
