"""A real Kubernetes on an Ashlar cluster, and its tests. tests/kubernetes/run starts them."""
