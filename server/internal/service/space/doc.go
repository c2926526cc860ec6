// Package space has the services that watch and limit the use of space: the store's part of the [Reserve] on a member's
// disk, the [StoreQuota], and the quotas for key prefixes. The store enforces the latter.
package space
