package kv

// FeatureFormat2 is the feature that release 0.6.0 requires before it writes blob files or compressed commands. That
// release reads both without the feature, so this one doesn't require it before it writes them. A server must still
// support the feature, because existing clusters and data directories require it.
const FeatureFormat2 = "store-format-2"
