//! Pairing of clusters, and the authenticated connections between them.
