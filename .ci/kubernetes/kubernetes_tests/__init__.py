"""A real Kubernetes on an Ashlar cluster, and its tests. .ci/kubernetes/run starts them."""
