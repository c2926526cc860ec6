// Package clients tests the libraries that etcd builds on clientv3, including its recipes.
// Each test runs against a three-member etcd cluster and a three-member muster cluster,
// using all endpoints. Each test then runs again while a member is killed and restarted.
// Members of etcd are killed only with TEST_DEEP=1.
package clients
