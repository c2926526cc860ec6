# The configuration of this member. The keys are the flags of `muster serve` without their
# dashes: see `man muster-serve`. After a change, run
#
#   muster serve --check --config /etc/muster/muster.yaml && systemctl restart muster

# A cluster of one member, for clients on this machine at 127.0.0.1:2379.
single: true

# For a cluster of three, replace the line above by the lines below BEFORE the first start.
# A member that has started once stays in its cluster until its data directory is deleted.
# The seeds are the same on all machines. The other addresses are this machine's.
#
# token-file: /etc/muster/token
# seeds: 192.0.2.1:2380,192.0.2.2:2380,192.0.2.3:2380
# peer-listen: 192.0.2.1:2380
# listen: 192.0.2.1:2379,127.0.0.1:2379
# listen-metrics: http://192.0.2.1:2381
#
# With the token, both ports use TLS. Create it once, and copy it to the other machines:
#
#   muster token new > token
#
# Then run these commands as root on each machine:
#
#   install -m 640 -g muster token /etc/muster/token
#   export MUSTER_TOKEN_FILE=/etc/muster/token    # for `muster status` and the other commands

# The name must be unique in the cluster. The default is the host name.
# name: m1

# The service sets --data-dir, which overrides this key. To use another disk, mount it at
# /var/lib/muster.
data-dir: /var/lib/muster/data

# How long old revisions are kept. The first key applies only to a cluster that was founded with
# it, so an older or restored cluster keeps its history. The second key overrides the first, and
# applies to any cluster; 0 keeps all revisions until a client compacts them.
initial-auto-compaction-retention: 1h
# auto-compaction-retention: 1h

# Records who did what, in one line of JSON for each request.
# audit-log: /var/log/muster/audit.log

# Backups, with the same settings on all members. The service can write to a directory in
# /var/backups. Create it, and mount storage there that all members share:
#
#   install -d -o muster -g muster -m 700 /var/backups/muster
#
# backup-to: /var/backups/muster
# backup-every: 1h
# backup-keep: 24h,7d,4w
# backup-grace: 24h
# backup-max-loss: 10s
# backup-max-pending: 1GiB
# backup-encrypt-to: age1...
#
# To restore the newest backups after all machines were lost, add these keys. The name must be
# this cluster's alone. Before the first founding, run `muster backup start-empty` once.
#
# cluster: prod
# backup-auto-restore: true
# backup-identity: /etc/muster/backup.key
#
# For S3, put the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=... into
# /etc/muster/environment, with mode 600. The last four keys are for servers other than AWS.
#
# backup-to: s3://BUCKET/PREFIX
# backup-s3-sse: AES256
# backup-s3-endpoint: https://s3.example.org
# backup-s3-region: us-east-1
# backup-s3-path-style: true
# backup-s3-ca-file: /etc/muster/s3-ca.crt

# TLS with your own certificates instead of the token. The user muster must be able to read them.
# Clients need a certificate that tls-ca has signed.
# For the clients of an etcd that you migrate, keep the token, and set only the first three keys.
# tls-cert: /etc/muster/server.crt
# tls-key: /etc/muster/server.key
# tls-ca: /etc/muster/ca.crt
# peer-tls-cert: /etc/muster/peer.crt
# peer-tls-key: /etc/muster/peer.key
# peer-tls-ca: /etc/muster/peer-ca.crt
